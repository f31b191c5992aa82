package idemhttp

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
	"github.com/claimonce/claimonce/internal/httpoutcome"
)

// maxBufferedBody limits the memory used to buffer one response. It is larger than MaxResultBytes because a
// ResultStorage may compress or offload the body.
const maxBufferedBody = 8 << 20

// A responseRecorder buffers a handler's response until the outcome has been recorded. Otherwise a client could see a
// success that was never stored, and get a different answer on retry. Successes and permanent rejections are normally
// stored and replayed to retries.
//
// Invariants:
//   - status is 0 until the handler writes a status. After that, status never changes and headerSnapshot is set.
//   - Nothing is written to client until sendBuffered is called or the connection is hijacked. Apart from a hijack, the
//     response is sent early only for an event stream or a body larger than maxBufferedBody.
//   - A truncated response is never stored.
type responseRecorder struct {
	client         http.ResponseWriter
	outerHeader    http.Header // headers set by outer middleware
	header         http.Header // copy of outerHeader for the handler to modify
	headerSnapshot http.Header // copy of header taken when the status was written
	status         int
	body           []byte
	sent           bool // the response has started, so further writes go straight to the client
	truncated      bool // body is not the whole response, so it cannot be replayed
}

func (r *responseRecorder) Header() http.Header {
	if r.header == nil {
		r.header = r.outerHeader.Clone()
	}
	return r.header
}

func (r *responseRecorder) WriteHeader(status int) {
	if r.status == 0 && status < http.StatusContinue { // Panic as net/http does, rather than record a success.
		panic(fmt.Errorf("idemhttp: invalid status %d", status))
	}
	if r.status == 0 && (status >= http.StatusOK || status == http.StatusSwitchingProtocols) {
		r.status = status
		r.headerSnapshot = r.Header().Clone()
	}
}

func (r *responseRecorder) Write(p []byte) (int, error) {
	r.WriteHeader(http.StatusOK)
	if r.truncated || len(r.body)+len(p) > maxBufferedBody {
		r.startStreaming()
		r.truncated = true
	} else {
		r.body = append(r.body, p...)
	}
	if r.sent {
		return r.client.Write(p)
	}
	return len(p), nil
}

// Flush starts the response early only if it is an event stream. Proxies also flush ordinary responses, but those must
// stay buffered until the outcome is recorded.
func (r *responseRecorder) Flush() {
	r.WriteHeader(http.StatusOK)
	eventStream := strings.HasPrefix(r.headerSnapshot.Get("Content-Type"), "text/event-stream")
	if r.sent || eventStream && r.status != http.StatusNoContent { // Flushing a 204 would send the complete response.
		r.startStreaming()
		_ = http.NewResponseController(r.client).Flush() // An http.Flusher cannot report errors.
	}
}

func (r *responseRecorder) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	if r.status != 0 {
		r.sendBuffered()
	}
	conn, rw, err := http.NewResponseController(r.client).Hijack()
	if err == nil {
		r.sent = true
		r.truncated = true
	}
	return conn, rw, err
}

// CloseNotify exists because gin's Stream requires it. The channel never fires, because a client disconnect must not
// stop the handler.
func (*responseRecorder) CloseNotify() <-chan bool { return nil }

// Unwrap lets an [http.ResponseController] set deadlines.
func (r *responseRecorder) Unwrap() http.ResponseWriter { return r.client }

// startStreaming starts sending the response before the outcome is recorded. It removes Content-Length so that the
// client does not consider the response complete until the middleware has recorded the outcome and returned.
func (r *responseRecorder) startStreaming() {
	r.WriteHeader(http.StatusOK)
	r.headerSnapshot.Del("Content-Length")
	r.sendBuffered()
}

// sendBuffered writes the buffered response to the client, unless it has already been sent.
func (r *responseRecorder) sendBuffered() {
	if r.sent {
		return
	}
	r.sendHeaders()
	r.client.WriteHeader(r.status)
	_, _ = r.client.Write(r.body) // If the client is gone, its retry gets the stored copy.
	r.sent = true
}

// toStoredResult converts the response into a result for the engine to store. The engine removes any headers that must
// not be replayed.
func (r *responseRecorder) toStoredResult() dedupe.Result {
	r.WriteHeader(http.StatusOK)
	if r.truncated {
		return dedupe.Result{Status: r.status, Omitted: "streamed"}
	}
	return dedupe.Result{
		Status: r.status, ContentType: r.headerSnapshot.Get("Content-Type"),
		Headers: r.handlerHeaders(), Body: r.body,
	}
}

func (r *responseRecorder) classifyOutcome() httpoutcome.Classification {
	return httpoutcome.Classify(r.status, r.headerSnapshot, r.body)
}

// isAdditiveHeader reports whether both outer middleware and the handler may add to a header, as CORS does to Vary.
func isAdditiveHeader(name string) bool {
	return name == "Vary" || name == "Link" || name == "Set-Cookie"
}

// handlerHeaderValues returns the values that the handler set or appended for the named header, as opposed to those
// inherited from outer middleware.
func (r *responseRecorder) handlerHeaderValues(name string) []string {
	values, outer := r.headerSnapshot[name], r.outerHeader[name]
	n := len(outer)
	if len(values) >= n && slices.Equal(values[:n], outer) && (isAdditiveHeader(name) || len(values) == n) {
		return values[n:]
	}
	return values
}

// handlerHeaders returns the headers that the handler set. Headers from outer middleware are not stored, because that
// middleware sets them again on a replay.
func (r *responseRecorder) handlerHeaders() map[string]string {
	headers := make(map[string]string, len(r.headerSnapshot))
	for name := range r.headerSnapshot {
		if values := r.handlerHeaderValues(name); len(values) > 0 {
			headers[name] = strings.Join(values, ", ") // Equivalent to separate lines; see RFC 9110, section 5.3.
		}
	}
	return headers
}

// sendHeaders applies the handler's header changes to the client's response, including headers that are never stored,
// such as cookies.
func (r *responseRecorder) sendHeaders() {
	h := r.client.Header()
	for name := range r.outerHeader {
		delete(h, name) // The handler may have removed it.
	}
	for name, values := range r.headerSnapshot {
		if isAdditiveHeader(name) {
			values = slices.Concat(r.outerHeader[name], r.handlerHeaderValues(name))
		}
		h[name] = values
	}
}

// mergeResultHeaders merges a result's headers into h, which holds the headers set by outer middleware.
func mergeResultHeaders(h http.Header, headers map[string]string) {
	for name, value := range headers {
		if name = http.CanonicalHeaderKey(name); isAdditiveHeader(name) {
			h.Add(name, value)
		} else {
			h.Set(name, value)
		}
	}
}

// gunzipIfNeeded decompresses a stored gzip response if the retried request does not accept gzip. Other encodings are
// left as is, to avoid adding a dependency.
func gunzipIfNeeded(r *http.Request, res dedupe.Result) dedupe.Result {
	if res.Headers["Content-Encoding"] != "gzip" || acceptsGzip(r) {
		return res
	}
	zr, err := gzip.NewReader(bytes.NewReader(res.Body))
	if err != nil {
		return res
	}
	if body, err := io.ReadAll(io.LimitReader(zr, maxBufferedBody+1)); err == nil && len(body) <= maxBufferedBody {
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
