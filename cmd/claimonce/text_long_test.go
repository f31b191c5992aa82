//go:build long

package main

import (
	"os/exec"
	"strings"
	"testing"
)

// A container often has no locale, and bash then leaves a \u escape as it is.
func TestBashReadsEachQuotedWordBackWithoutALocale(t *testing.T) {
	t.Parallel()
	bash, err := exec.LookPath("bash")
	if err != nil {
		t.Skip("this system has no bash")
	}
	all := []string{
		hostile, "it's", `"`, `\`, "$(echo x)", "`echo x`", "-x", "~", "*", "a b", "a\nb", "#", "!!", "{a,b}", "",
		"\xff'; echo x; '", "é\u200cf", "中\u200b\\", "\x01a",
	}
	cmd := exec.CommandContext(t.Context(), bash, "-c", `printf '%s\0' `+shellQuote(all...))
	cmd.Env = []string{"LC_ALL=C"}
	out, err := cmd.Output()
	if want := strings.Join(all, "\x00") + "\x00"; err != nil || string(out) != want {
		t.Errorf("got %q and %v, want %q", out, err, want)
	}
}
