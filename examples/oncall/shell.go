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

func openShell(ctx context.Context, stdout, stderr io.Writer) (err error) {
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
	fmt.Fprintln(stdout, "order-16 is refunded.")
	fmt.Fprintln(stdout, "order-17 is unknown, because the provider did not answer.")
	fmt.Fprintln(stdout, "order-18 is a dead letter, because the provider was down. It is back now.")
	shell, args := "sh", []string{"-e"}
	if term.IsTerminal(int(os.Stdin.Fd())) {
		shell, args = cmp.Or(os.Getenv("SHELL"), "sh"), nil
		fmt.Fprintf(stdout, "This shell has the command claimonce. Begin with: claimonce list --attention\n")
	}
	sh := exec.CommandContext(ctx, shell, args...) //nolint:gosec // the person's own shell
	sh.Env = append(os.Environ(),
		"PATH="+bin+string(filepath.ListSeparator)+os.Getenv("PATH"), "XDG_STATE_HOME="+filepath.Join(bin, "state"))
	sh.Stdin, sh.Stdout, sh.Stderr = os.Stdin, stdout, stderr
	return sh.Run()
}
