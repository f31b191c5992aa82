// Package optionaltime compares times whose zero value means "not set".
package optionaltime

import "time"

// Earliest returns the earlier of two times. If one is not set, it returns the other.
func Earliest(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// Latest returns the latest of the times, or the zero time if none is set.
func Latest(times ...time.Time) (latest time.Time) {
	for _, t := range times {
		if t.After(latest) {
			latest = t
		}
	}
	return latest
}
