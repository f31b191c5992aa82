package engine_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
)

// A panic in the store counts as a failed write. The process survives, and the handler's outcome is not lost.
func TestStoreThatPanics(t *testing.T) {
	t.Parallel()
	for _, at := range []string{"renew", "begin", "complete"} {
		t.Run(at, func(t *testing.T) {
			t.Parallel()
			var log strings.Builder
			var told []string
			var cfg dedupe.Config
			cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
			cfg.Observe = func(_ context.Context, o dedupe.Observation) {
				if o.Err != nil {
					told = append(told, o.Event)
				}
			}
			bubble(t, byMode["marked"], cfg, func(t *testing.T, ln *line, l *dedupe.Ledger) {
				var broken atomic.Bool
				ln.Before = func(store.Record) {
					if broken.Load() {
						panic("card of Jane Roe")
					}
				}
				a := claim(t, l, bodyA)
				var beginErr error
				s := ledgertest.Run(t.Context(), a.Operation,
					func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
						broken.Store(true)
						switch at {
						case "begin":
							_, beginErr = step(ctx, op, "charge", nil)
						case "renew":
							time.Sleep(30 * time.Second) // a renewal is due in between
						}
						broken.Store(at == "complete")
						return dedupe.Result{}, nil
					})
				wantPanicTold(t, at, s, told, log.String())
				if at == "begin" && beginErr == nil {
					t.Error("got no error from the step, want one")
				}
				if rec := ln.Get(key); rec.State != s.State {
					t.Errorf("the record is %v, and the settlement says %v", rec.State, s.State)
				}
			})
		})
	}
}

func wantPanicTold(t *testing.T, at string, s engine.Report, told []string, log string) {
	t.Helper()
	want, event := store.StateCompleted, "complete"
	switch at {
	case "complete":
		want = store.StateInProgress
	case "begin": // The step did not run, so the handler's nil does not count.
		want, event = store.StateRetryable, "release"
	}
	written := s.Err == nil
	if s.State != want || s.Event != event ||
		(s.HandlerErr != nil) != (at == "begin") || written != (at != "complete") {
		t.Errorf("got %+v, want %v", s, want)
	}
	var other *engine.Error
	if at == "complete" && (!errors.As(s.Err, &other) || !strings.Contains(s.Err.Error(), "the store panicked")) {
		t.Errorf("got %v, want that the store panicked", s.Err)
	}
	if len(told) == 0 || told[0] != at {
		t.Errorf("told of failures at %q, want %s", told, at)
	}
	if !strings.Contains(log, "fault_test.go") || strings.Contains(log, "Jane") {
		t.Errorf("the log wants the stack without the value:\n%s", log)
	}
}

// A write that made the store panic is not retried, because the retry would panic too.
func TestCompletionThatPanicsReturnsAtOnce(t *testing.T) {
	t.Parallel()
	bubble(t, byMode["rerun"], dedupe.Config{}, func(t *testing.T, ln *line, l *dedupe.Ledger) {
		a := claim(t, l, bodyA)
		ln.Before = func(store.Record) { panic("a nil map") }
		started := time.Now()
		s := ledgertest.Run(t.Context(), a.Operation, lasting(time.Second))
		if took := time.Since(started); took != time.Second || s.Err == nil {
			t.Errorf("got %v after %v, want an error when the handler has ended", s.Err, took)
		}
	})
}
