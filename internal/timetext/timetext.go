// Package timetext reads an operation's creation time, so that the worker and the tools refuse it in the same words.
package timetext

import (
	"fmt"
	"time"
)

// Parse reads an RFC 3339 time. An error begins with place, says what is wrong, and never quotes the text.
func Parse(place, text string) (time.Time, error) {
	t, err := time.Parse(time.RFC3339, text)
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

// lacksOnlyZone recognises the times that Python's datetime.utcnow and many databases write.
func lacksOnlyZone(text string) bool {
	_, err := time.Parse(time.RFC3339, text+"Z")
	return err == nil
}
