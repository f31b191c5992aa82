// Package cmdflag provides the flag types and argument checks that several commands use.
package cmdflag

import (
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/exit"
)

// Duration is a duration flag that also accepts days, such as 15d.
type Duration time.Duration

// Set implements pflag.Value.
func (d *Duration) Set(text string) error {
	if days, ok := strings.CutSuffix(text, "d"); ok {
		n, err := strconv.ParseFloat(days, 64)
		if err != nil || math.IsNaN(n) || n < 0 || n > 36500 {
			return exit.Usagef("%q is not a duration; use a value like 90m, 48h or 15d", text)
		}
		*d = Duration(n * float64(24*time.Hour))
		return nil
	}
	v, err := time.ParseDuration(text)
	if err != nil || v < 0 {
		return exit.Usagef("%q is not a duration; use a value like 90m, 48h or 15d", text)
	}
	*d = Duration(v)
	return nil
}

// Type implements pflag.Value.
func (d *Duration) Type() string { return "duration" }

// String implements pflag.Value.
func (d *Duration) String() string {
	v := time.Duration(*d)
	switch {
	case v == 0:
		return ""
	case v%(24*time.Hour) == 0:
		return strconv.Itoa(int(v/(24*time.Hour))) + "d"
	}
	return v.String()
}

// DurationVar defines a [Duration] flag whose default is the current value of *p.
func DurationVar(f *pflag.FlagSet, p *time.Duration, name, help string) {
	f.Var((*Duration)(p), name, help)
}

// number is a flag for a rate. Unlike a float flag, it rejects negative numbers, NaN and Inf.
type number float64

// Set implements pflag.Value.
func (n *number) Set(text string) error {
	v, err := strconv.ParseFloat(text, 64)
	if err != nil || math.IsNaN(v) || v < 0 || v > 1e9 {
		return exit.Usagef("%q is not a number between 0 and 1 billion", text)
	}
	*n = number(v)
	return nil
}

// Type implements pflag.Value.
func (n *number) Type() string { return "number" }

// String implements pflag.Value.
func (n *number) String() string { return strconv.FormatFloat(float64(*n), 'g', -1, 64) }

// NumberVar defines a flag for a rate, which must be a number from 0 to a billion.
func NumberVar(f *pflag.FlagSet, p *float64, name string, value float64, help string) {
	*p = value
	f.Var((*number)(p), name, help)
}

// ReadRate is the --rate flag of the commands that scan the whole table. The zero value selects a rate based on the
// table's size.
type ReadRate float64

// AddFlag adds --rate to cmd.
func (r *ReadRate) AddFlag(cmd *cobra.Command) {
	cmd.Flags().Var(r, "rate", "scan at most this `number` of records per second; 0 means no limit (default: 5000, "+
		"or more for on-demand DynamoDB)")
}

// Set implements pflag.Value.
func (r *ReadRate) Set(text string) error {
	err := (*number)(r).Set(text)
	if err == nil && *r == 0 {
		*r = ReadRate(math.Inf(1))
	}
	return err
}

// Type implements pflag.Value.
func (r *ReadRate) Type() string { return "number" }

// String implements pflag.Value.
func (r *ReadRate) String() string { return (*number)(r).String() }

// Time is a flag that accepts an RFC 3339 time or a date. A date means the start of that day in UTC.
type Time time.Time

// Set implements pflag.Value.
func (f *Time) Set(text string) error {
	for _, layout := range []string{time.DateOnly, time.RFC3339} {
		if t, err := time.Parse(layout, text); err == nil {
			*f = Time(t)
			return nil
		}
	}
	return exit.Usagef("%q is not a time; use a format like 2026-06-01 or 2026-06-01T00:00:00+02:00", text)
}

// Type implements pflag.Value.
func (f *Time) Type() string { return "time" }

// String implements pflag.Value.
func (f *Time) String() string {
	if time.Time(*f).IsZero() {
		return ""
	}
	return time.Time(*f).Format(time.RFC3339)
}

// RejectEmpty keeps an unset shell variable from widening a selection or turning off a safeguard.
func RejectEmpty(cmd *cobra.Command, names ...string) error {
	for _, name := range names {
		if f := cmd.Flag(name); f.Changed && slices.Contains([]string{"", "[]"}, f.Value.String()) {
			return exit.Usagef("--%s is empty", name)
		}
	}
	return nil
}

// ChangedArgs returns those of the named flags that the operator has set, with their values.
func ChangedArgs(cmd *cobra.Command, names ...string) (args []string) {
	for _, name := range names {
		if flag := cmd.Flag(name); flag != nil && flag.Changed {
			args = append(args, "--"+name, flag.Value.String())
		}
	}
	return args
}

// NoArgs is the Args function of a command that takes only flags.
func NoArgs(cmd *cobra.Command, args []string) error {
	if len(args) > 0 {
		return exit.Usagef("%s takes only flags, but got %q", cmd.CommandPath(), args[0])
	}
	return nil
}
