package edge

import (
	"bufio"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"

	"github.com/claimonce/claimonce/dedupe"
)

// maxHeld limits the memory for one response. It exceeds MaxResult because a Keeper may compress or offload a body.
const maxHeld = 8 << 20

// A recorder holds a handler's response back until the outcome is recorded.
type recorder struct {
	client  http.ResponseWriter
	header  http.Header // only the handler's: outer middleware sets its own again for a replay
	written http.Header // header, as it was when the status was written
	status  int
	body    []byte
	sent    bool // the response has begun, so further writes go straight to the client
}

func (r *recorder) Header() http.Header {
	if r.header == nil {
		r.header = http.Header{}
	}
	return r.header
}

func (r *recorder) WriteHeader(status int) {
	if r.status == 0 && status < http.StatusContinue { // net/http panics too. Going on would record a success.
		panic(fmt.Errorf("edge: invalid status %d", status))
	}
	if r.status == 0 && (status >= http.StatusOK || status == http.StatusSwitchingProtocols) {
		r.status, r.written = status, r.Header().Clone()
	}
}

func (r *recorder) Write(p []byte) (int, error) {
	r.WriteHeader(http.StatusOK)
	if r.sent || len(r.body)+len(p) > maxHeld {
		r.stream()
		return r.client.Write(p)
	}
	r.body = append(r.body, p...)
	return len(p), nil
}

func (r *recorder) Flush() {
	if r.status == http.StatusNoContent { // The header alone would be a whole response.
		return
	}
	r.stream()
	_ = http.NewResponseController(r.client).Flush() // An http.Flusher cannot report errors.
}

func (r *recorder) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	if r.status != 0 {
		r.send()
	}
	conn, rw, err := http.NewResponseController(r.client).Hijack()
	r.sent = r.sent || err == nil
	return conn, rw, err
}

// Unwrap lets an [http.ResponseController] set deadlines.
func (r *recorder) Unwrap() http.ResponseWriter { return r.client }

// stream begins the response early. Without a length, the client still waits for its end, which follows the outcome.
func (r *recorder) stream() {
	r.WriteHeader(http.StatusOK)
	r.written.Del("Content-Length")
	r.send()
}

// send passes on what is held, including headers that are never stored, such as cookies.
func (r *recorder) send() {
	if r.sent {
		return
	}
	for name, values := range r.written {
		setHeader(r.client.Header(), name, values...)
	}
	r.client.WriteHeader(r.status)
	_, _ = r.client.Write(r.body) // If the client is gone, its retry gets the stored copy.
	r.body, r.sent = nil, true
}

// result returns the response for the ledger, which drops the headers that must not be replayed.
func (r *recorder) result() dedupe.Result {
	r.WriteHeader(http.StatusOK)
	if r.sent {
		return dedupe.Result{Status: r.status, Omitted: "streamed"}
	}
	headers := make(map[string]string, len(r.written))
	for name, values := range r.written {
		headers[name] = strings.Join(values, ", ") // This keeps their meaning: RFC 9110, section 5.3.
	}
	return dedupe.Result{Status: r.status, ContentType: r.written.Get("Content-Type"), Headers: headers, Body: r.body}
}

// setHeader replaces a header, but adds to the lists that outer middleware may have begun, such as CORS's Vary.
func setHeader(h http.Header, name string, values ...string) {
	if name == "Vary" || name == "Link" || name == "Set-Cookie" {
		values = slices.Concat(h[name], values)
	}
	h[name] = values
}
