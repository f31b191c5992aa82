// Package timeparse parses the creation time of an operation. The worker and the tools share it so that they report
// invalid times with the same error messages. It also formats long durations for display.
package timeparse

import (
	"fmt"
	"math"
	"strconv"
	"time"
)

// layoutOffsetWithoutColon is the timestamp format used by CloudWatch alarms and many Java programs.
const layoutOffsetWithoutColon = "2006-01-02T15:04:05-0700"

// maxUnixSeconds is the upper bound for timestamps that are interpreted as seconds. It falls in the year 2514, or in
// July 1970 if read as milliseconds.
const maxUnixSeconds = 1 << 34

// UnixAnyUnit parses a Unix timestamp in seconds, milliseconds, microseconds or nanoseconds, inferring the unit from
// its magnitude. The unit matters because workers reject messages so old that their idempotency records may have
// expired, and milliseconds misread as seconds would bypass that check by dating a message far in the future. If
// UnixAnyUnit guesses wrong, the result can only be too old.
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

// Parse parses an RFC 3339 timestamp. The source argument describes where the text came from and is used as the prefix
// of any error. Errors explain the problem but never quote the text.
func Parse(source, text string) (time.Time, error) {
	t, err := time.Parse(time.RFC3339, text)
	if err != nil {
		t, err = time.Parse(layoutOffsetWithoutColon, text)
	}
	switch {
	case err != nil && lacksOnlyZone(text):
		return t, fmt.Errorf("%s has no time zone; keep the key, and add Z for UTC or an offset such as +01:00", source)
	case err != nil:
		return t, fmt.Errorf("%s is not an RFC 3339 time such as 2026-01-31T12:00:00Z", source)
	case t.IsZero(): // The zero time means "age unknown", so the message would bypass the age check.
		return t, fmt.Errorf("%s is the zero time (January 1, year 1): the producer never set it", source)
	}
	return t, nil
}

// lacksOnlyZone reports whether text is valid RFC 3339 except for a missing time zone. Python's datetime.utcnow and
// many databases produce such timestamps.
func lacksOnlyZone(text string) bool {
	_, err := time.Parse(time.RFC3339, text+"Z")
	return err == nil
}

// FormatDays formats d, using days for durations of two days or more because a value like 696h0m0s is hard to read.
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
