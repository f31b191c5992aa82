//go:build kill

package languages_test

import (
	"bufio"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Each SDK reads other variables, so the producers get only those that a new user gets.
func TestFileOfTheLocalServerIsEnoughForBothProducers(t *testing.T) {
	t.Parallel()
	folder := t.TempDir()
	s := &site{t: t, env: []string{"PATH=" + os.Getenv("PATH"), "HOME=" + folder}}
	s.serveLocally(folder)

	script := `source "$0" && echo "$QUEUE_URL" && env | grep ^AWS_`
	shell := exec.CommandContext(t.Context(), "bash", "-c", script, filepath.Join(folder, "claimonce.env"))
	shell.Env = s.env
	out, err := shell.Output()
	s.must(err)
	lines := strings.Fields(string(out))
	s.queue = lines[0]
	s.env = append(s.env, lines[1:]...)

	s.python("refund.py", row(17, "null"))
	s.node("refund.mjs", row(17, "null"))
}

// serveLocally runs setup -local until the test ends. It returns once claimonce.env is in the folder.
func (s *site) serveLocally(folder string) {
	s.t.Helper()
	server := exec.CommandContext(s.t.Context(), s.tool("CLAIMONCE_SETUP"), "-local", "-port", "0")
	server.Dir, server.Env, server.Stderr = folder, s.env, s.t.Output()
	out, err := server.StdoutPipe()
	s.must(err)
	s.must(server.Start())
	s.t.Cleanup(func() { _ = server.Wait() }) // The end of the test's context has killed it.
	for lines := bufio.NewScanner(out); lines.Scan(); {
		if strings.Contains(lines.Text(), "source ./claimonce.env") {
			return
		}
	}
	s.t.Fatal("setup -local ended before it was ready")
}
