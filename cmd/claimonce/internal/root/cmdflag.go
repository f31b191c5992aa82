package root

import (
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// durationFlag is a duration flag that also accepts days, such as 15d.
type durationFlag time.Duration

// Set implements pflag.Value.
func (d *durationFlag) Set(text string) error {
	if days, ok := strings.CutSuffix(text, "d"); ok {
		n, err := strconv.ParseFloat(days, 64)
		if err != nil || math.IsNaN(n) || n < 0 || n > 36500 {
			return usageErrorf("%q is not a duration; use a value like 90m, 48h or 15d", text)
		}
		*d = durationFlag(n * float64(24*time.Hour))
		return nil
	}
	v, err := time.ParseDuration(text)
	if err != nil || v < 0 {
		return usageErrorf("%q is not a duration; use a value like 90m, 48h or 15d", text)
	}
	*d = durationFlag(v)
	return nil
}

// Type implements pflag.Value.
func (d *durationFlag) Type() string { return "duration" }

// String implements pflag.Value.
func (d *durationFlag) String() string {
	v := time.Duration(*d)
	switch {
	case v == 0:
		return ""
	case v%(24*time.Hour) == 0:
		return strconv.Itoa(int(v/(24*time.Hour))) + "d"
	}
	return v.String()
}

func durationVar(f *pflag.FlagSet, p *time.Duration, name, help string) {
	f.Var((*durationFlag)(p), name, help)
}

// numberFlag is a flag for a rate. Unlike a float flag, it rejects negative numbers, NaN and Inf.
type numberFlag float64

// Set implements pflag.Value.
func (n *numberFlag) Set(text string) error {
	v, err := strconv.ParseFloat(text, 64)
	if err != nil || math.IsNaN(v) || v < 0 || v > 1e9 {
		return usageErrorf("%q is not a number between 0 and 1 billion", text)
	}
	*n = numberFlag(v)
	return nil
}

// Type implements pflag.Value.
func (n *numberFlag) Type() string { return "number" }

// String implements pflag.Value.
func (n *numberFlag) String() string { return strconv.FormatFloat(float64(*n), 'g', -1, 64) }

func numberVar(f *pflag.FlagSet, p *float64, name string, value float64, help string) {
	*p = value
	f.Var((*numberFlag)(p), name, help)
}

// readRateFlag is the --rate flag of the commands that scan the whole table. The zero value selects a rate based on the
// table's size.
type readRateFlag float64

func (r *readRateFlag) addFlag(cmd *cobra.Command) {
	cmd.Flags().Var(r, "rate", "scan at most this `number` of records per second; 0 means no limit (default: 5000, "+
		"or more for on-demand DynamoDB)")
}

// Set implements pflag.Value.
func (r *readRateFlag) Set(text string) error {
	err := (*numberFlag)(r).Set(text)
	if err == nil && *r == 0 {
		*r = readRateFlag(math.Inf(1))
	}
	return err
}

// Type implements pflag.Value.
func (r *readRateFlag) Type() string { return "number" }

// String implements pflag.Value.
func (r *readRateFlag) String() string { return (*numberFlag)(r).String() }

// timeFlag is a flag that accepts an RFC 3339 time or a date. A date means the start of that day in UTC.
type timeFlag time.Time

// Set implements pflag.Value.
func (f *timeFlag) Set(text string) error {
	for _, layout := range []string{time.DateOnly, time.RFC3339} {
		if t, err := time.Parse(layout, text); err == nil {
			*f = timeFlag(t)
			return nil
		}
	}
	return usageErrorf("%q is not a time; use a format like 2026-06-01 or 2026-06-01T00:00:00+02:00", text)
}

// Type implements pflag.Value.
func (f *timeFlag) Type() string { return "time" }

// String implements pflag.Value.
func (f *timeFlag) String() string {
	if time.Time(*f).IsZero() {
		return ""
	}
	return time.Time(*f).Format(time.RFC3339)
}

// rejectEmptyFlags keeps an unset shell variable from widening a selection or turning off a safeguard.
func rejectEmptyFlags(cmd *cobra.Command, names ...string) error {
	for _, name := range names {
		if f := cmd.Flag(name); f.Changed && slices.Contains([]string{"", "[]"}, f.Value.String()) {
			return usageErrorf("--%s is empty", name)
		}
	}
	return nil
}

func changedFlagArgs(cmd *cobra.Command, names ...string) (args []string) {
	for _, name := range names {
		if flag := cmd.Flag(name); flag != nil && flag.Changed {
			args = append(args, "--"+name, flag.Value.String())
		}
	}
	return args
}

func requireNoArgs(cmd *cobra.Command, args []string) error {
	if len(args) > 0 {
		return usageErrorf("%s takes only flags, but got %q", cmd.CommandPath(), args[0])
	}
	return nil
}
