package edge

import (
	"bufio"
	"fmt"
	"net"
	"net/http"
	"strings"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/httpstatus"
)

// maxHeld limits the memory for one response. It exceeds MaxResult because a Keeper may compress or offload a body.
const maxHeld = 8 << 20

// A recorder holds a handler's response back until the outcome is recorded.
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
		r.status, r.written = status, r.Header().Clone()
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
		r.sent, r.partial = true, true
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
