//go:build long

package root_test

import (
	"os"
	"os/exec"
	"testing"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/root"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

// The test binary runs itself as the program, because only a real process receives SIGPIPE.
func TestAClosedPipeDoesNotKillTheProgram(t *testing.T) {
	const asProgram = "CLAIMONCE_TEST_AS_PROGRAM"
	if os.Getenv(asProgram) != "" {
		os.Args = []string{"claimonce", "--help"}
		root.Main("")
	}
	t.Parallel()
	r, w, err := os.Pipe()
	basetest.Must(t, err)
	defer func() { _ = w.Close() }()
	basetest.Must(t, r.Close())
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), asProgram+"=1")
	cmd.Stdout = w
	if err := cmd.Run(); cmd.ProcessState.ExitCode() != exitClosedPipe {
		t.Errorf("got %v, want exit status %d", err, exitClosedPipe)
	}
}
