package edge

import (
	"bytes"
	"compress/gzip"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/claimonce/claimonce/dedupe"
)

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
		res.Body, res.Headers = body, maps.Clone(res.Headers)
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
