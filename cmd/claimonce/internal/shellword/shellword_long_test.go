//go:build long

package shellword_test

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/shellword"
)

// The test requires sh. The other shells are tested only if they are installed.
func TestQuotedWordsRoundTripThroughInstalledShells(t *testing.T) {
	t.Parallel()
	words := hostileWords()
	for _, shell := range []string{"sh", "bash", "zsh", "fish", "pwsh"} {
		if _, err := exec.LookPath(shell); err != nil && shell != "sh" {
			continue
		}
		command := `env printf '%s\n' ` + shellword.Quote(words...)
		out, err := exec.CommandContext(t.Context(), shell, "-c", command).Output()
		args := strings.Split(strings.TrimSuffix(string(out), "\n"), "\n")
		if err != nil || len(args) != len(words) {
			t.Errorf("%s: got %d arguments and the error %v, want %d", shell, len(args), err, len(words))
			continue
		}
		for i, arg := range args {
			if got := shellword.Unescape(arg); got != words[i] {
				t.Errorf("%s: got %q, want %q", shell, got, words[i])
			}
		}
		t.Logf("%s passed %d words to the command", shell, len(args))
	}
}
