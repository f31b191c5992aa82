package awsclient

import (
	"net/http"
	"sync/atomic"
	"time"
)

// Dates reads the server's time from responses, and parses each second only once. It is safe for concurrent use.
type Dates struct{ last atomic.Pointer[date] }

type date struct {
	text string
	at   time.Time
}

// Read ignores a cached response, whose Date is old (RFC 9111, section 5.1).
func (d *Dates) Read(h http.Header) (at time.Time, ok bool) {
	last := d.last.Load()
	if text := h.Get("Date"); last == nil || last.text != text {
		at, err := http.ParseTime(text)
		if err != nil {
			return at, false
		}
		last = &date{text, at}
		d.last.Store(last)
	}
	return last.at, h.Get("Age") == ""
}
