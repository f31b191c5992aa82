package main

import (
	"context"
	"fmt"
	"time"

	"github.com/schollz/progressbar/v3"
	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/claimonce/claimonce/internal/retry"
)

// scanFlags belong to the commands that work through the whole table.
type scanFlags struct {
	from string
	rate float64
}

func (s *scanFlags) add(cmd *cobra.Command, rate float64) {
	cmd.Flags().StringVar(&s.from, "from", "", "continue from the `position` that an interrupted run printed")
	numberVar(cmd.Flags(), &s.rate, "rate", rate, "handle at most this `number` per second; 0 means no limit")
}

// scan calls page for each page of the table. If it stops part way, its error says how to continue.
func (a *app) scan(ctx context.Context, from string, page func(at string) (next string, read int, err error)) error {
	advance, finish := a.progress(ctx)
	defer finish()
	for at := from; ; {
		next, read, err := page(at)
		advance(read)
		if err == nil && next != "" {
			at, err = next, context.Cause(ctx)
		}
		if err != nil && at != from {
			return fmt.Errorf("stopped: %w; continue with --from %s", err, shellQuote(at))
		}
		if err != nil || next == "" {
			return err
		}
	}
}

// progress shows a progress bar if standard error is a terminal.
func (a *app) progress(ctx context.Context) (advance func(n int), finish func()) {
	if a.terminal == nil || a.asJSON || !term.IsTerminal(int(a.terminal.Fd())) {
		return func(int) {}, func() {}
	}
	size, err := a.store.Size(ctx)
	if err != nil || size == 0 {
		size = -1 // The count lags by hours, so show a spinner.
	}
	bar := progressbar.NewOptions64(size, progressbar.OptionSetWriter(a.terminal),
		progressbar.OptionSetDescription("items read"),
		progressbar.OptionShowCount(), progressbar.OptionSetWidth(30), progressbar.OptionThrottle(time.Second/10))
	advance = func(n int) { _ = bar.Add(n) } // Add fails only if the count was too low.
	return advance, func() {
		_ = bar.Exit()
		fmt.Fprintln(a.terminal)
	}
}

// pace waits long enough to keep a loop below perSecond. 0 means no limit.
func pace(ctx context.Context, perSecond float64) error {
	if perSecond > 0 {
		retry.Sleep(ctx, time.Duration(float64(time.Second)/perSecond))
	}
	return context.Cause(ctx)
}
