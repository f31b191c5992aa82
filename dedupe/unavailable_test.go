package dedupe_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
)

func TestUSR16_AnOutageCostsNoAttempt(t *testing.T) {
	t.Parallel()
	type options = dedupe.RunOptions
	plain, timeout := errors.New("503"), context.DeadlineExceeded
	out := dedupe.Unavailable(plain)
	for name, c := range map[string]struct {
		mode  string
		steps int
		err   error
		opts  options
		want  string
	}{
		"one step":          {"marked", 1, out, options{}, "released 0 unavailable"},
		"wrapped":           {"reconcile", 0, fmt.Errorf("pay: %w", out), options{}, "released 0 unavailable"},
		"two steps":         {"marked", 2, out, options{}, "unknown 1 unavailable"},
		"two steps, rerun":  {"rerun", 2, out, options{}, "released 0 unavailable effect"},
		"timeout":           {"marked", 1, dedupe.Unavailable(timeout), options{}, "unknown 1 unavailable"},
		"cut answer":        {"marked", 1, dedupe.Unavailable(io.EOF), options{}, "unknown 1 unavailable"},
		"timeout, rerun":    {"rerun", 1, dedupe.Unavailable(timeout), options{}, "released 0 unavailable effect"},
		"joined, rerun":     {"rerun", 1, errors.Join(timeout, out), options{}, "released 0 unavailable effect"},
		"permanent":         {"marked", 1, dedupe.Permanent(out), options{}, "failed 1"},
		"another operation": {"marked", 0, &dedupe.Error{Err: out}, options{}, "released 1"},
		"provider up":       {"marked", 1, out, options{ProviderUp: true}, "released 1 unavailable"},
		"probe":             {"marked", 0, plain, options{Probe: true}, "released 0"},
		"probe, unknown":    {"marked", 1, plain, options{Probe: true}, "unknown 1"},
		"revoked":           {"marked", 0, plain, options{Revoked: func() bool { return true }}, "released 0"},
		"not revoked":       {"marked", 0, plain, options{Revoked: func() bool { return false }}, "released 1"},
	} {
		cfg := byMode[c.mode]
		cfg.DownstreamMemory = dedupe.Forever
		bubble(t, cfg, func(t *testing.T, _ *line, l *dedupe.Ledger) {
			r := claim(t, l, bodyA).Operation.Run(t.Context(),
				func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
					for _, step := range []string{"a", "b"}[:c.steps] {
						if _, err := op.Begin(ctx, step); err != nil {
							t.Error(err)
						}
					}
					return dedupe.Result{}, c.err
				}, c.opts)
			got := fmt.Sprint(r.State, r.Record.Attempt)
			if r.Unavailable {
				got += " unavailable"
			}
			if r.Record.MayHaveEffect {
				got += " effect"
			}
			if got != c.want || dedupe.AsksForRetry(c.err) != r.Unavailable {
				t.Errorf("%s: got %q, want %q; asks for a retry: %v", name, got, c.want, dedupe.AsksForRetry(c.err))
			}
		})
	}
	if dedupe.Unavailable(nil) != nil {
		t.Error("nil did not stay nil")
	}
}

func TestHandlerOnTheCallersGoroutine(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		do   func()
		want string
	}{
		"return": {func() {}, "returned completed"},
		"panic":  {func() { panic("no") }, "returned released"},
		"exit":   {runtime.Goexit, "exited released"},
		"both":   {func() { defer func() { panic("no") }(); runtime.Goexit() }, "exited released"},
	} {
		bubble(t, byMode["rerun"], func(t *testing.T, _ *line, l *dedupe.Ledger) {
			op, got := claim(t, l, bodyA).Operation, make(chan string)
			go func() {
				got <- "returned " +
					op.Run(t.Context(), func(context.Context, *dedupe.Operation) (dedupe.Result, error) {
						c.do()
						return dedupe.Result{}, nil
					}, dedupe.RunOptions{
						OnGoexit: func(r dedupe.Report) { got <- "exited " + r.State.String() },
					}).State.String()
			}()
			if got := <-got; got != c.want {
				t.Errorf("%s: got %q, want %q", name, got, c.want)
			}
		})
	}
}

func TestAbandonedHandlerLosesItsLeaseButNotItsOutcome(t *testing.T) {
	t.Parallel()
	bubble(t, byMode["reconcile"], func(t *testing.T, ln *line, l *dedupe.Ledger) {
		abandon := make(chan struct{})
		r := claim(t, l, bodyA).Operation.Run(t.Context(),
			func(ctx context.Context, _ *dedupe.Operation) (dedupe.Result, error) {
				time.Sleep(time.Minute + time.Millisecond)
				close(abandon)
				before := ln.Get(key).Revision
				time.Sleep(10 * time.Minute)
				renewed := ln.Get(key).Revision != before
				if renewed || !errors.Is(context.Cause(ctx), dedupe.ErrLeaseExpired) {
					t.Errorf("renewed: %v; the context ended with %v", renewed, context.Cause(ctx))
				}
				return dedupe.Result{}, nil
			}, dedupe.RunOptions{Abandon: abandon, OnGoexit: func(dedupe.Report) {}})
		if r.State != dedupe.StateCompleted {
			t.Errorf("got %v, %v; want completed", r.State, r.Err)
		}
	})
}
