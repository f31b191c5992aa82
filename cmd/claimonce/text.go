package main

import (
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// A terminalSafeWriter escapes every character that could control a terminal. All output passes through it.
// It uses JSON's escapes, so the output of --json keeps its meaning.
type terminalSafeWriter struct{ dst io.Writer }

// Write implements [io.Writer].
func (w terminalSafeWriter) Write(p []byte) (int, error) {
	out := make([]byte, 0, len(p))
	for _, r := range string(p) {
		if unicode.IsGraphic(r) || r == '\n' || r == '\t' {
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

// sanitizeForTerminal turns untrusted text, such as a key or a handler's error,
// into one line that cannot control a terminal.
func sanitizeForTerminal(s string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case unicode.IsGraphic(r):
			return r
		case unicode.IsSpace(r):
			return ' '
		}
		return '?'
	}, s)
}

// sanitizeAndTruncate sanitizes text and cuts it to at most n characters.
func sanitizeAndTruncate(s string, n int) string {
	r := []rune(sanitizeForTerminal(s))
	if len(r) <= n {
		return string(r)
	}
	return string(r[:n-1]) + "…"
}

// formatAge says roughly how long ago a time was, or how far ahead it is.
func formatAge(now, t time.Time) string {
	if t.IsZero() {
		return "-"
	}
	d := now.Sub(t)
	if d < 0 {
		return "in " + formatDuration(-d)
	}
	return formatDuration(d)
}

func formatDuration(d time.Duration) string {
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

// formatTimestamp formats a time and its distance from now.
func formatTimestamp(now, t time.Time) string {
	text := t.UTC().Format(time.RFC3339)
	if t.After(now) {
		return text + " (" + formatAge(now, t) + ")"
	}
	return text + " (" + formatAge(now, t) + " ago)"
}

// printColumns prints an aligned table and sanitizes its cells.
func printColumns(w io.Writer, lines func(line func(cells ...string))) {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	lines(func(cells ...string) {
		for i := range cells {
			cells[i] = sanitizeForTerminal(cells[i])
		}
		fmt.Fprintln(t, strings.Join(cells, "\t"))
	})
	_ = t.Flush()
}

// shellQuote quotes words for a shell.
func shellQuote(words ...string) string {
	out := make([]string, len(words))
	for i, w := range words {
		if sanitizeForTerminal(w) != w {
			w = "$'" + shellEscapeBytes(w) + "'"
		} else if w == "" || strings.ContainsFunc(w, func(r rune) bool { return !isShellSafe(r) }) {
			w = "'" + strings.ReplaceAll(w, "'", `'\''`) + "'"
		}
		out[i] = w
	}
	return strings.Join(out, " ")
}

// shellEscapeBytes writes bytes, not characters.
// bash reads \u only in a UTF-8 locale, and the bash of macOS never does.
func shellEscapeBytes(s string) string {
	var out strings.Builder
	for _, b := range []byte(s) {
		if b < ' ' || b > '~' || b == '\'' || b == '\\' {
			fmt.Fprintf(&out, `\x%02x`, b)
		} else {
			out.WriteByte(b)
		}
	}
	return out.String()
}

func isShellSafe(r rune) bool {
	return r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || strings.ContainsRune("-_./:=@%+,", r)
}
