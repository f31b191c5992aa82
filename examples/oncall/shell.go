package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"

	"golang.org/x/term"
)

// openShell tells the story, and opens a shell in dir. first is the command to begin with.
func openShell(ctx context.Context, dir, first string, stdout, stderr io.Writer, story ...string) (err error) {
	bin, err := os.MkdirTemp("", "claimonce")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(bin)) }()
	//nolint:gosec // The folder is our own.
	build := exec.CommandContext(ctx, "go", "build", "-o", bin+string(filepath.Separator),
		"github.com/claimonce/claimonce/cmd/claimonce")
	if build.Stdout, build.Stderr = stderr, stderr; build.Run() != nil {
		return errors.New("the command line cannot be built: run this inside the repository")
	}
	for _, line := range story {
		fmt.Fprintln(stdout, line)
	}
	shell, args := "sh", []string{"-e"}
	if term.IsTerminal(int(os.Stdin.Fd())) {
		shell, args = cmp.Or(os.Getenv("SHELL"), "sh"), nil
		fmt.Fprintln(stdout, "This shell has the command claimonce. Begin with:", first)
	}
	sh := exec.CommandContext(ctx, shell, args...) //nolint:gosec // the person's own shell
	sh.Env = append(os.Environ(),
		"PATH="+bin+string(filepath.ListSeparator)+os.Getenv("PATH"), "XDG_STATE_HOME="+filepath.Join(bin, "state"))
	sh.Dir = dir
	sh.Stdin, sh.Stdout, sh.Stderr = os.Stdin, stdout, stderr
	return sh.Run()
}
