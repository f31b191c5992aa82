// Package setting checks the settings of a config, so that one error can name every problem.
package setting

import (
	"fmt"
	"time"
)

// Problems collects errors for [errors.Join].
type Problems []error

// If adds a problem if wrong is true.
func (p *Problems) If(wrong bool, format string, args ...any) {
	if wrong {
		*p = append(*p, fmt.Errorf(format, args...))
	}
}

// Duration requires d to be positive, and short enough that sums of such durations cannot overflow.
func (p *Problems) Duration(name string, d time.Duration) {
	p.If(d <= 0, "%s is %v; it must be positive (0 means the default)", name, d)
	p.If(d > 100*366*24*time.Hour, "%s is %v; it must be at most a hundred years", name, d)
}
