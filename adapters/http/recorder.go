package edge

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/httpstatus"
)

// maxHeld limits the memory for one response. It exceeds MaxResult because a Keeper may compress or offload a body.
const maxHeld = 8 << 20

// A recorder holds a handler's response back until the outcome is recorded.
//
// Invariants:
//   - status is 0 until the handler writes one. From then on, status stays, and written is set.
//   - Nothing reaches client before send or a hijack. Only an event stream and a body over maxHeld call send early.
//   - A partial response is never stored.
type recorder struct {
	client  http.ResponseWriter
	outer   http.Header // set by outer middleware
	header  http.Header // a copy of outer, which the handler changes
	written http.Header // header, as it was when the status was written
	status  int
	body    []byte
	sent    bool // the response has begun, so further writes go straight to the client
	partial bool // body is not the whole response, so it cannot be replayed
}

func (r *recorder) Header() http.Header {
	if r.header == nil {
		r.header = r.outer.Clone()
	}
	return r.header
}

func (r *recorder) WriteHeader(status int) {
	if r.status == 0 && status < http.StatusContinue { // net/http panics too. Going on would record a success.
		panic(fmt.Errorf("edge: invalid status %d", status))
	}
	if r.status == 0 && (status >= http.StatusOK || status == http.StatusSwitchingProtocols) {
		r.status = status
		r.written = r.Header().Clone()
	}
}

func (r *recorder) Write(p []byte) (int, error) {
	r.WriteHeader(http.StatusOK)
	if r.partial || len(r.body)+len(p) > maxHeld {
		r.stream()
		r.partial = true
	} else {
		r.body = append(r.body, p...)
	}
	if r.sent {
		return r.client.Write(p)
	}
	return len(p), nil
}

// Flush sends only a stream of events early. Proxies flush ordinary responses too, and those must wait for the record.
func (r *recorder) Flush() {
	r.WriteHeader(http.StatusOK)
	events := strings.HasPrefix(r.written.Get("Content-Type"), "text/event-stream")
	if r.sent || events && r.status != http.StatusNoContent { // The header of a 204 would be a whole response.
		r.stream()
		_ = http.NewResponseController(r.client).Flush() // An http.Flusher cannot report errors.
	}
}

func (r *recorder) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	if r.status != 0 {
		r.send()
	}
	conn, rw, err := http.NewResponseController(r.client).Hijack()
	if err == nil {
		r.sent = true
		r.partial = true
	}
	return conn, rw, err
}

// CloseNotify never fires, because a client that hangs up does not stop the handler. gin's Stream needs the method.
func (*recorder) CloseNotify() <-chan bool { return nil }

// Unwrap lets an [http.ResponseController] set deadlines.
func (r *recorder) Unwrap() http.ResponseWriter { return r.client }

// stream begins the response early. Without a length, the client still waits for its end, which follows the outcome.
func (r *recorder) stream() {
	r.WriteHeader(http.StatusOK)
	r.written.Del("Content-Length")
	r.send()
}

// send passes on what is held.
func (r *recorder) send() {
	if r.sent {
		return
	}
	r.sendHeaders()
	r.client.WriteHeader(r.status)
	_, _ = r.client.Write(r.body) // If the client is gone, its retry gets the stored copy.
	r.sent = true
}

// result returns the response for the ledger, which drops the headers that must not be replayed.
func (r *recorder) result() dedupe.Result {
	r.WriteHeader(http.StatusOK)
	if r.partial {
		return dedupe.Result{Status: r.status, Omitted: "streamed"}
	}
	return dedupe.Result{
		Status: r.status, ContentType: r.written.Get("Content-Type"),
		Headers: r.ownHeaders(), Body: r.body,
	}
}

func (r *recorder) meaning() httpstatus.Meaning { return httpstatus.Read(r.status, r.written, r.body) }

// isList reports whether both outer middleware and the handler may add to a header, as CORS does to Vary.
func isList(name string) bool { return name == "Vary" || name == "Link" || name == "Set-Cookie" }

// ownValues returns what the handler has set in a header, or added to a list.
func (r *recorder) ownValues(name string) []string {
	values, outer := r.written[name], r.outer[name]
	n := len(outer)
	if len(values) >= n && slices.Equal(values[:n], outer) && (isList(name) || len(values) == n) {
		return values[n:]
	}
	return values
}

// ownHeaders returns the headers to store. Outer middleware sets its own again for a replay.
func (r *recorder) ownHeaders() map[string]string {
	own := make(map[string]string, len(r.written))
	for name := range r.written {
		if values := r.ownValues(name); len(values) > 0 {
			own[name] = strings.Join(values, ", ") // This keeps their meaning: RFC 9110, section 5.3.
		}
	}
	return own
}

// sendHeaders passes on the handler's changes, including headers that are never stored, such as cookies.
func (r *recorder) sendHeaders() {
	h := r.client.Header()
	for name := range r.outer {
		delete(h, name) // The handler may have removed it.
	}
	for name, values := range r.written {
		if isList(name) {
			values = slices.Concat(r.outer[name], r.ownValues(name))
		}
		h[name] = values
	}
}

// addHeaders puts a result's headers on top of those of outer middleware.
func addHeaders(h http.Header, own map[string]string) {
	for name, value := range own {
		if name = http.CanonicalHeaderKey(name); isList(name) {
			h.Add(name, value)
		} else {
			h.Set(name, value)
		}
	}
}

// decodedFor undoes the handler's gzip if the retry does not ask for it. Other codings would need a dependency.
func decodedFor(r *http.Request, res dedupe.Result) dedupe.Result {
	if res.Headers["Content-Encoding"] != "gzip" || acceptsGzip(r) {
		return res
	}
	zip, err := gzip.NewReader(bytes.NewReader(res.Body))
	if err != nil {
		return res
	}
	if body, err := io.ReadAll(io.LimitReader(zip, maxHeld+1)); err == nil && len(body) <= maxHeld {
		res.Body = body
		res.Headers = maps.Clone(res.Headers)
		delete(res.Headers, "Content-Encoding")
	}
	return res
}

func acceptsGzip(r *http.Request) bool {
	for item := range strings.SplitSeq(strings.ToLower(r.Header.Get("Accept-Encoding")), ",") {
		coding, weight, weighted := strings.Cut(strings.ReplaceAll(item, " ", ""), ";q=")
		if q, _ := strconv.ParseFloat(weight, 64); coding == "gzip" {
			return !weighted || q > 0
		}
	}
	return false
}
