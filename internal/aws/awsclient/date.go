package awsclient

import (
	"net/http"
	"sync/atomic"
	"time"
)

// DateHeaderParser reads the server's time from responses, so that a caller can detect clock skew. It caches the last
// Date header, which changes only once a second.
// It is safe for concurrent use.
type DateHeaderParser struct{ last atomic.Pointer[parsedDate] }

type parsedDate struct {
	text string
	at   time.Time
}

// Parse returns the time in the Date header. ok is false if the header is missing or invalid, or if the response came
// from a cache, in which case its Date is stale (RFC 9111, section 5.1).
func (d *DateHeaderParser) Parse(h http.Header) (at time.Time, ok bool) {
	last := d.last.Load()
	if text := h.Get("Date"); last == nil || last.text != text {
		at, err := http.ParseTime(text)
		if err != nil {
			return at, false
		}
		last = &parsedDate{text, at}
		d.last.Store(last)
	}
	return last.at, h.Get("Age") == ""
}
