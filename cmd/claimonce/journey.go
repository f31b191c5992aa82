package main

import (
	"context"
	"fmt"
	"os"

	"github.com/schollz/progressbar/v3"
	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/claimonce/claimonce/store/dynamo"
)

// A journey reads the whole table, page by page. It can be interrupted and continued.
type journey struct {
	from string
	rate float64
}

func (j *journey) flags(cmd *cobra.Command, rate float64, what string) {
	cmd.Flags().StringVar(&j.from, "from", "", "continue from this `place`, which an interrupted run printed")
	numberVar(cmd.Flags(), &j.rate, "rate", rate, what+" a `second` at most; 0 means no limit")
}

// A stoppedError carries the place to continue from.
type stoppedError struct {
	from string
	err  error
}

func (e *stoppedError) Error() string {
	return fmt.Sprintf("stopped: %v; go on with --from %s", e.err, quoted([]string{e.from}))
}
func (e *stoppedError) Unwrap() error { return e.err }

// page gives the next place, and how many items were read.
type page func(ctx context.Context, from string) (next string, read int, err error)

func (j *journey) run(ctx context.Context, a *app, store *dynamo.Store, do page) error {
	bar := a.progress(ctx, store)
	defer bar.end()
	for at := j.from; ; {
		next, read, err := do(ctx, at)
		bar.add(read)
		if err == nil && next != "" {
			err = context.Cause(ctx)
			at = next
		}
		switch {
		case err != nil && at != j.from: // Without progress, the same command continues.
			return &stoppedError{at, err}
		case err != nil:
			return err
		case next == "":
			return nil
		}
	}
}

// bar shows how far it is, on a terminal alone.
type bar struct{ shown *progressbar.ProgressBar }

func (a *app) progress(ctx context.Context, store *dynamo.Store) bar {
	f := a.terminal
	if f == nil || a.asJSON || !term.IsTerminal(int(f.Fd())) {
		return bar{}
	}
	size, err := store.Size(ctx)
	if err != nil || size == 0 {
		size = -1 // DynamoDB's count lags by hours, so show a spinner.
	}
	return bar{progressbar.NewOptions64(size, progressbar.OptionSetWriter(f),
		progressbar.OptionSetDescription("items read"),
		progressbar.OptionShowCount(), progressbar.OptionSetWidth(30), progressbar.OptionThrottle(100e6))}
}

func (b bar) add(n int) {
	if b.shown != nil {
		_ = b.shown.Add(n) // It fails only if the table's count was too low.
	}
}

func (b bar) end() {
	if b.shown != nil {
		_ = b.shown.Exit()
		fmt.Fprintln(os.Stderr)
	}
}
