// Package configcheck checks the settings of a config, so that one error can name every problem.
// It also lets test helpers read the settings of an application's source or store, so that the local queue or table
// that replaces it in a test behaves the same: see [InspectableSettings].
package configcheck

import (
	"fmt"
	"time"
)

// MinKeyTTL is the shortest time that dedupe.SameKey accepts for how long a provider remembers an idempotency key. It
// rejects a month that was written as a bare number of milliseconds, which Go reads as 2.6 s. It is no higher, so that
// a test can wait for a key to expire.
const MinKeyTTL = 3 * time.Second

// Problems collects errors for [errors.Join].
type Problems []error

// AddIf adds a problem if wrong is true.
func (p *Problems) AddIf(wrong bool, format string, args ...any) {
	if wrong {
		*p = append(*p, fmt.Errorf(format, args...))
	}
}

// CheckDuration requires d to be at least a millisecond, and short enough that sums of such durations cannot overflow.
func (p *Problems) CheckDuration(name string, d time.Duration) {
	p.CheckMinDuration(name, d, time.Millisecond)
}

// CheckMinDuration is [Problems.CheckDuration] with a higher minimum.
func (p *Problems) CheckMinDuration(name string, d, minimum time.Duration) {
	p.CheckMissingTimeUnit(name, d, minimum)
	p.AddIf(d <= 0, "%s is %v; it must be positive (0 means the default)", name, d)
	p.AddIf(d > 100*366*24*time.Hour, "%s is %v; it must be at most a hundred years", name, d)
}

// CheckMissingTimeUnit adds the error of [CheckMissingTimeUnit], if there is one.
func (p *Problems) CheckMissingTimeUnit(name string, d, minimum time.Duration) {
	if err := CheckMissingTimeUnit(name, d, minimum); err != nil {
		*p = append(*p, err)
	}
}

// CheckMissingTimeUnit rejects a positive duration below minimum.
// Go takes a bare number for nanoseconds, so SameKey(24) compiles.
// Zero and negative values are left to the caller, because they often have a meaning.
//
// Choose minimum so that it also catches a usual value in milliseconds. A millisecond does that for up to 16 minutes,
// a second for up to 11 days, and a minute for almost two years.
func CheckMissingTimeUnit(name string, d, minimum time.Duration) error {
	if d <= 0 || d >= minimum {
		return nil
	}
	return fmt.Errorf("%s is %v; it must be at least %v (a number without a unit means nanoseconds: "+
		"write 30 * time.Second or 24 * time.Hour)", name, d, minimum)
}
