// Package configcheck validates configuration and collects all problems so that they can be reported in a single error.
// It also lets test helpers read the settings of an application's source or store, so that they can substitute a local
// queue or table that behaves the same way (see [InspectableSettings]).
package configcheck

import (
	"fmt"
	"time"
)

// MinKeyTTL is the shortest idempotency key TTL that dedupe.SameKey accepts. It is high enough to catch a month
// mistakenly written as a bare number of milliseconds, which Go interprets as 2.6s, yet low enough that a test can wait
// for a key to expire.
const MinKeyTTL = 3 * time.Second

// Problems collects errors for [errors.Join].
type Problems []error

// AddIf adds a problem if cond is true.
func (p *Problems) AddIf(cond bool, format string, args ...any) {
	if cond {
		*p = append(*p, fmt.Errorf(format, args...))
	}
}

// CheckDuration requires d to be at least a millisecond, and short enough that sums of such durations cannot overflow.
func (p *Problems) CheckDuration(name string, d time.Duration) {
	p.CheckMinDuration(name, d, time.Millisecond)
}

// CheckMinDuration is like [Problems.CheckDuration] but lets the caller choose a higher minimum.
func (p *Problems) CheckMinDuration(name string, d, minimum time.Duration) {
	p.CheckMissingTimeUnit(name, d, minimum)
	p.AddIf(d <= 0, "%s is %v; it must be positive (0 means the default)", name, d)
	p.AddIf(d > 100*366*24*time.Hour, "%s is %v; it must be at most a hundred years", name, d)
}

// CheckMissingTimeUnit adds the error returned by [CheckMissingTimeUnit], if any.
func (p *Problems) CheckMissingTimeUnit(name string, d, minimum time.Duration) {
	if err := CheckMissingTimeUnit(name, d, minimum); err != nil {
		*p = append(*p, err)
	}
}

// CheckMissingTimeUnit returns an error if d is positive but less than minimum. This catches mistakes like SameKey(24),
// which compiles but means 24 nanoseconds. Zero and negative values are left for the caller to check because they often
// have a special meaning.
//
// Choose a minimum that also catches a typical value written as a bare number of milliseconds. A minimum of one
// millisecond catches intended values of up to 16 minutes, one second up to 11 days, and one minute almost two years.
func CheckMissingTimeUnit(name string, d, minimum time.Duration) error {
	if d <= 0 || d >= minimum {
		return nil
	}
	return fmt.Errorf("%s is %v; it must be at least %v (a number without a unit means nanoseconds: "+
		"write 30 * time.Second or 24 * time.Hour)", name, d, minimum)
}
