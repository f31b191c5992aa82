// Package timeparse reads an operation's creation time, so that the worker and the tools reject it in the same words.
// It also writes long durations readably.
package timeparse

import (
	"fmt"
	"math"
	"strconv"
	"time"
)

// layoutOffsetWithoutColon is how CloudWatch's alarms and many Java programs write a time.
const layoutOffsetWithoutColon = "2006-01-02T15:04:05-0700"

// maxUnixSeconds is in the year 2514. As milliseconds, it is in July 1970.
const maxUnixSeconds = 1 << 34

// UnixAnyUnit reads a number of seconds, milliseconds, microseconds or nanoseconds, and tells the unit by its size. A
// worker rejects old messages, because their idempotency records may have expired. Milliseconds read as seconds would
// lie far in the future, and hide a message's age. A wrong guess here can only make a time older.
func UnixAnyUnit(text string) (_ time.Time, ok bool) {
	n, err := strconv.ParseFloat(text, 64)
	if err != nil {
		return time.Time{}, false
	}
	for _, perSecond := range [...]float64{1, 1e3, 1e6, 1e9} {
		if seconds := n / perSecond; math.Abs(seconds) < maxUnixSeconds {
			return time.UnixMilli(int64(math.Round(seconds * 1e3))), true
		}
	}
	return time.Time{}, false
}

// Parse reads an RFC 3339 time. An error begins with place, says what is wrong, and never quotes the text.
func Parse(place, text string) (time.Time, error) {
	t, err := time.Parse(time.RFC3339, text)
	if err != nil {
		t, err = time.Parse(layoutOffsetWithoutColon, text)
	}
	switch {
	case err != nil && lacksOnlyZone(text):
		return t, fmt.Errorf("%s has no time zone; keep the key, and add Z for UTC or an offset such as +01:00", place)
	case err != nil:
		return t, fmt.Errorf("%s is not an RFC 3339 time such as 2026-01-31T12:00:00Z", place)
	case t.IsZero(): // Zero means "age unknown", so the message would run at any age.
		return t, fmt.Errorf("%s is the first day of the year 1: the producer's time was never set", place)
	}
	return t, nil
}

// lacksOnlyZone recognizes the times that Python's datetime.utcnow and many databases write.
func lacksOnlyZone(text string) bool {
	_, err := time.Parse(time.RFC3339, text+"Z")
	return err == nil
}

// FormatDays writes a duration of two days or more in days, because nobody recognizes 696h0m0s.
func FormatDays(d time.Duration) string {
	const day = 24 * time.Hour
	switch {
	case d < 2*day:
		return d.String()
	case d%day == 0:
		return fmt.Sprintf("%d days", d/day)
	}
	return fmt.Sprintf("%d days and %v", d/day, d%day)
}
