package engine_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
)

// A refused transaction writes nothing. The handler decides what follows, and the default is a retry.
func TestTogetherRejected(t *testing.T) {
	t.Parallel()
	inBooks(t, func(t *testing.T, b *books, l *dedupe.Ledger) {
		b.closed["fees"] = true
		s := ledgertest.Run(t.Context(), claim(t, l, bodyA).Operation, posting("cash", "fees"))
		rec := b.Get(key)
		if s.State != store.StateRetryable || s.Event != "release" ||
			!errors.Is(s.HandlerErr, store.ErrRejected) || rec.MayHaveEffect {
			t.Fatalf("got %v by %s, %v, doubtful %v; want retryable without a doubt",
				s.State, s.Event, s.HandlerErr, rec.MayHaveEffect)
		}
		if b.balance("cash") != 0 || b.commits != 1 {
			t.Fatalf("half of the transaction was written, or it was tried in vain: %d times", b.commits)
		}
		b.closed["fees"] = false
		s = ledgertest.Run(t.Context(), claim(t, l, bodyA).Operation, posting("cash", "fees"))
		if s.State != store.StateCompleted || b.balance("cash") != 1 {
			t.Errorf("got %v, booked %d times, want completed and once", s.State, b.balance("cash"))
		}
	})
}

func TestTogetherRejectedForGood(t *testing.T) {
	t.Parallel()
	inBooks(t, func(t *testing.T, b *books, l *dedupe.Ledger) {
		b.closed["cash"] = true
		s := ledgertest.Run(t.Context(), claim(t, l, bodyA).Operation,
			func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
				op.OnRejected(func(err error) error {
					return dedupe.Permanent(fmt.Errorf("the account is closed: %w", err))
				})
				return posting("cash")(ctx, op)
			})
		if s.State != store.StateFailed || s.Event != "fail" || b.Get(key).State != store.StateFailed {
			t.Errorf("got %v by %s, want failed", s.State, s.Event)
		}
	})
}

// A callback that says nothing, or panics, does not make a refused transaction pass for a done one.
func TestTogetherRejectedIsNeverDone(t *testing.T) {
	t.Parallel()
	for name, f := range map[string]func(error) error{
		"nil":    func(error) error { return nil },
		"panics": func(error) error { panic("boom") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inBooks(t, func(t *testing.T, b *books, l *dedupe.Ledger) {
				b.closed["cash"] = true
				s := ledgertest.Run(t.Context(), claim(t, l, bodyA).Operation,
					func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
						op.OnRejected(f)
						return posting("cash")(ctx, op)
					})
				if s.State != store.StateRetryable || !errors.Is(s.HandlerErr, store.ErrRejected) {
					t.Errorf("got %v, %v; want retryable", s.State, s.HandlerErr)
				}
			})
		})
	}
}

// The first try is delayed, and commits after the second was refused. The release finds that completion, which stands.
func TestTogetherLandsAfterARejection(t *testing.T) {
	t.Parallel()
	inBooks(t, func(t *testing.T, b *books, l *dedupe.Ledger) {
		b.Before = func(next store.Record) {
			if next.State == store.StateRetryable {
				b.mu.Lock()
				b.closed["cash"] = false
				b.mu.Unlock()
				_ = b.Arrive()
			}
		}
		op := claim(t, l, bodyA).Operation
		b.closed["cash"] = true
		b.Fail(delayed)
		s := ledgertest.Run(t.Context(), op, posting("cash"))
		if s.State != store.StateCompleted || s.HandlerErr != nil || s.Event != "complete" {
			t.Errorf("got %v by %s, %v; want completed", s.State, s.Event, s.HandlerErr)
		}
		if b.balance("cash") != 1 || b.Get(key).State != store.StateCompleted {
			t.Errorf("booked %d times, record %v; want once and completed", b.balance("cash"), b.Get(key).State)
		}
	})
}

// A setup error is retried for one lease, because a table may be created just after the workers start.
func TestTogetherWaitsForTheSetUp(t *testing.T) {
	t.Parallel()
	inBooks(t, func(t *testing.T, b *books, l *dedupe.Ledger) {
		op := claim(t, l, bodyA).Operation
		b.setup = dedupe.ErrSetup
		done := make(chan engine.Report)
		go func() { done <- ledgertest.Run(t.Context(), op, posting("cash")) }()
		time.Sleep(50 * time.Second)
		b.mu.Lock()
		b.setup = nil
		b.mu.Unlock()
		if s := <-done; s.State != store.StateCompleted || b.balance("cash") != 1 {
			t.Errorf("got %v, %v, booked %d times; want completed once the table is there",
				s.State, s.Err, b.balance("cash"))
		}
	})
}

// A missing application table must not block handlers forever. After one lease the transaction counts as refused,
// provided that the record itself can be written.
func TestTogetherWhoseSetUpNeverComes(t *testing.T) {
	t.Parallel()
	inBooks(t, func(t *testing.T, b *books, l *dedupe.Ledger) {
		b.setup = fmt.Errorf("no table: %w", dedupe.ErrSetup)
		var told []error
		began := time.Now()
		op := claim(t, l, bodyA).Operation
		s := ledgertest.RunWith(t.Context(), op, posting("cash"),
			engine.Conditions{Unwritten: func(err error) { told = append(told, err) }})
		if s.State != store.StateRetryable || !errors.Is(s.HandlerErr, store.ErrRejected) ||
			!errors.Is(s.HandlerErr, dedupe.ErrSetup) || s.Record.MayHaveEffect {
			t.Errorf("got %v by %s, %v; want retryable, with the reason", s.State, s.Event, s.HandlerErr)
		}
		if took := time.Since(began); took < time.Minute || took > 2*time.Minute {
			t.Errorf("given up after %v, want a lease", took)
		}
		if n := len(told); n < 2 || !errors.Is(told[0], dedupe.ErrSetup) || told[n-1] != nil {
			t.Errorf("told %v, want the reason, and nil in the end", told)
		}
	})
}

// While the store is down, the transaction's outcome is unknown, so the retries continue.
func TestTogetherIsNotRefusedByAnOutage(t *testing.T) {
	t.Parallel()
	inBooks(t, func(t *testing.T, b *books, l *dedupe.Ledger) {
		op := claim(t, l, bodyA).Operation
		b.mu.Lock()
		b.setup = dedupe.ErrSetup
		b.mu.Unlock()
		b.Set(neverArrives)
		time.AfterFunc(time.Hour, func() {
			b.mu.Lock()
			b.setup = nil
			b.mu.Unlock()
			b.Set(noFault)
		})
		s := ledgertest.Run(t.Context(), op, posting("cash"))
		if s.State != store.StateCompleted || b.balance("cash") != 1 {
			t.Errorf("got %v, %v, booked %d times, want completed after the outage", s.State, s.Err, b.balance("cash"))
		}
	})
}
