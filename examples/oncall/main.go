// Command oncall stages an incident to practise on: one unknown refund and one dead letter. It runs a queue, a table
// and a worker in this process, and opens a shell that has the claimonce command.
//
//	go run ./examples/oncall
//
// In a pipe, it reads commands from standard input. When the shell exits, it prints the provider's refunds.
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
	"time"

	"golang.org/x/term"

	"github.com/claimonce/claimonce/internal/stage"
)

func main() {
	stage.Main("oncall", func(ctx context.Context, _ []string, stdout, stderr io.Writer) error {
		return run(ctx, os.Stdin, stdout, stderr)
	})
}

func run(ctx context.Context, in *os.File, stdout, stderr io.Writer) (err error) {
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
	n, err := begin(ctx)
	if err != nil {
		return err
	}
	fmt.Fprintln(stdout, "order-16 is refunded.")
	fmt.Fprintln(stdout, "order-17 is unknown, because the provider did not answer.")
	fmt.Fprintln(stdout, "order-18 is a dead letter, because the provider was down. It is back now.")
	shell, args := "sh", []string{"-e"}
	if term.IsTerminal(int(in.Fd())) {
		shell, args = cmp.Or(os.Getenv("SHELL"), "sh"), nil
		fmt.Fprintf(stdout, "This shell has the command claimonce. Begin with: claimonce list --attention\n")
	}
	sh := exec.CommandContext(ctx, shell, args...) //nolint:gosec // the person's own shell
	sh.Env = append(os.Environ(),
		"PATH="+bin+string(filepath.ListSeparator)+os.Getenv("PATH"), "XDG_STATE_HOME="+filepath.Join(bin, "state"))
	sh.Stdin, sh.Stdout, sh.Stderr = in, stdout, stderr
	err = sh.Run()
	n.quiet(5 * time.Second)
	fmt.Fprintln(stdout)
	for _, id := range n.orders() {
		fmt.Fprintf(stdout, "%s: refunds made: %d\n", id, n.paid(id))
		if n.paid(id) > 1 { // Only an operator's explicit decision can cause a second refund.
			err = errors.Join(err, fmt.Errorf("%s was paid back twice", id))
		}
	}
	return errors.Join(err, n.end())
}
