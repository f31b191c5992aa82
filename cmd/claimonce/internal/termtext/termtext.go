// Package termtext formats text for a terminal. Keys, labels and errors are untrusted, so it also keeps them from
// controlling the terminal.
package termtext

import (
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/claimonce/claimonce/store"
)

// NewSafeWriter returns a writer that escapes every character that could control a terminal. All output passes through
// one. It uses JSON's escapes, so the output of --json keeps its meaning. A rune must not be split across writes.
func NewSafeWriter(dst io.Writer) io.Writer { return safeWriter{dst} }

type safeWriter struct{ dst io.Writer }

// Write implements [io.Writer].
func (w safeWriter) Write(p []byte) (int, error) {
	out := make([]byte, 0, len(p))
	for _, r := range string(p) {
		if r == '\n' || r == '\t' || isPrintable(r) {
			out = utf8.AppendRune(out, r)
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) {
			out = fmt.Appendf(out, `\u%04x`, unit)
		}
	}
	if _, err := w.dst.Write(out); err != nil {
		return 0, err
	}
	return len(p), nil
}

// isPrintable reports whether r can be printed as is. It accepts every character that is valid in a key, even one that
// is not yet in Go's Unicode tables, because escaping it would change the key in a printed list.
func isPrintable(r rune) bool {
	return unicode.IsGraphic(r) || store.Key{Operation: "any", ID: string(r)}.Validate() == nil
}

// Sanitize turns untrusted text, such as a key or a handler's error,
// into one line that cannot control a terminal.
func Sanitize(s string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case isPrintable(r):
			return r
		case unicode.IsSpace(r):
			return ' '
		}
		return '?'
	}, s)
}

// Truncate sanitizes s and truncates it to at most n characters.
func Truncate(s string, n int) string {
	r := []rune(Sanitize(s))
	if len(r) <= n {
		return string(r)
	}
	return string(r[:n-1]) + "…"
}

// Age formats the approximate time since t, or until t if it is in the future.
func Age(now, t time.Time) string {
	if t.IsZero() {
		return "-"
	}
	d := now.Sub(t)
	if d < 0 {
		return "in " + Duration(-d)
	}
	return Duration(d)
}

// Duration formats d approximately, in a single unit.
func Duration(d time.Duration) string {
	switch {
	case d < 2*time.Minute:
		return fmt.Sprintf("%ds", d/time.Second)
	case d < 2*time.Hour:
		return fmt.Sprintf("%dm", d/time.Minute)
	case d < 48*time.Hour:
		return fmt.Sprintf("%dh", d/time.Hour)
	}
	return fmt.Sprintf("%dd", d/(24*time.Hour))
}

// Timestamp formats t as an absolute time followed by a relative one, such as "(5m ago)".
func Timestamp(now, t time.Time) string {
	text := t.UTC().Format(time.RFC3339)
	if t.After(now) {
		return text + " (" + Age(now, t) + ")"
	}
	return text + " (" + Age(now, t) + " ago)"
}

// maxAlignedRows is the number of rows that share their column widths. They stay in memory until they are printed, and
// a comparison can report hundreds of thousands.
const maxAlignedRows = 10_000

// PrintColumns prints an aligned table and sanitizes its cells.
func PrintColumns(w io.Writer, lines func(line func(cells ...string))) {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	rows := 0
	lines(func(cells ...string) {
		for i := range cells {
			cells[i] = Sanitize(cells[i])
		}
		fmt.Fprintln(t, strings.Join(cells, "\t"))
		rows++
		if rows%maxAlignedRows == 0 {
			_ = t.Flush()
		}
	})
	_ = t.Flush()
}

// Pluralize returns n followed by the noun, in the plural unless n is 1.
func Pluralize(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	if noun == "discrepancy" {
		return fmt.Sprintf("%d discrepancies", n)
	}
	return fmt.Sprintf("%d %ss", n, noun)
}
