package main

import (
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"
)

// duration is a flag that also accepts days, as in 15d.
type duration time.Duration

// Set implements pflag.Value.
func (d *duration) Set(text string) error {
	if days, ok := strings.CutSuffix(text, "d"); ok {
		n, err := strconv.ParseFloat(days, 64)
		if err != nil || math.IsNaN(n) || n < 0 || n > 36500 {
			return usage("%q is not a duration; write 90m, 48h or 15d", text)
		}
		*d = duration(n * float64(24*time.Hour))
		return nil
	}
	v, err := time.ParseDuration(text)
	if err != nil || v < 0 {
		return usage("%q is not a duration; write 90m, 48h or 15d", text)
	}
	*d = duration(v)
	return nil
}

// Type implements pflag.Value.
func (d *duration) Type() string { return "duration" }

// String implements pflag.Value.
func (d *duration) String() string {
	v := time.Duration(*d)
	switch {
	case v == 0:
		return ""
	case v%(24*time.Hour) == 0:
		return strconv.Itoa(int(v/(24*time.Hour))) + "d"
	}
	return v.String()
}

func durationVar(f *pflag.FlagSet, to *time.Duration, name, help string) {
	f.Var((*duration)(to), name, help)
}

// number is a flag for a rate, a price or an average. Unlike a float flag, it refuses -1, NaN and Inf.
type number float64

// Set implements pflag.Value.
func (n *number) Set(text string) error {
	v, err := strconv.ParseFloat(text, 64)
	if err != nil || math.IsNaN(v) || v < 0 || v > 1e9 {
		return usage("%q is not a number from 0 to a billion", text)
	}
	*n = number(v)
	return nil
}

// Type implements pflag.Value.
func (n *number) Type() string { return "number" }

// String implements pflag.Value.
func (n *number) String() string { return strconv.FormatFloat(float64(*n), 'g', -1, 64) }

func numberVar(f *pflag.FlagSet, to *float64, name string, value float64, help string) {
	*to = value
	f.Var((*number)(to), name, help)
}
