package main

import (
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"
)

// span is a duration that people may give in days too, as in 15d.
type span time.Duration

// Set implements pflag.Value.
func (s *span) Set(text string) error {
	if days, ok := strings.CutSuffix(text, "d"); ok {
		n, err := strconv.ParseFloat(days, 64)
		if err != nil || n < 0 || n > 36500 {
			return usage("%q is no time; write 90m, 48h or 15d", text)
		}
		*s = span(n * float64(24*time.Hour))
		return nil
	}
	d, err := time.ParseDuration(text)
	if err != nil || d < 0 {
		return usage("%q is no time; write 90m, 48h or 15d", text)
	}
	*s = span(d)
	return nil
}

// Type implements pflag.Value.
func (s *span) Type() string { return "time" }

// String implements pflag.Value.
func (s *span) String() string {
	d := time.Duration(*s)
	switch {
	case d == 0:
		return ""
	case d%(24*time.Hour) == 0:
		return strconv.Itoa(int(d/(24*time.Hour))) + "d"
	}
	return d.String()
}

// number is a flag for a rate, a price or an average. Unlike a float flag, it refuses -1, NaN and Inf.
type number float64

// Set implements pflag.Value.
func (n *number) Set(text string) error {
	v, err := strconv.ParseFloat(text, 64)
	if err != nil || math.IsNaN(v) || v < 0 || v > 1e9 {
		return usage("%q is no number from 0 to a billion", text)
	}
	*n = number(v)
	return nil
}

// Type implements pflag.Value.
func (n *number) Type() string { return "number" }

// String implements pflag.Value.
func (n *number) String() string { return strconv.FormatFloat(float64(*n), 'g', -1, 64) }

func numberVar(f *pflag.FlagSet, to *float64, name string, otherwise float64, help string) {
	*to = otherwise
	f.Var((*number)(to), name, help)
}
