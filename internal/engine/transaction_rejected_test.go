package engine_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
)

// A rejected transaction writes nothing. The operation is retried unless the handler specifies otherwise.
func TestRejectedTxWritesNothingAndIsRetryable(t *testing.T) {
	t.Parallel()
	withAccountDB(t, func(t *testing.T, b *accountDB, client *dedupe.Client) {
		b.closed["fees"] = true
		s := dedupetest.RunHandler(t.Context(), claim(t, client, bodyA).Operation, credit("cash", "fees"))
		rec := b.Get(key)
		if s.State != store.StateRetryable || s.Event != "release" ||
			!errors.Is(s.HandlerErr, store.ErrRejected) || rec.MayHaveUnrecordedEffect() {
			t.Fatalf("got %v after event %s, %v, in doubt: %v; want retryable and not in doubt",
				s.State, s.Event, s.HandlerErr, rec.MayHaveUnrecordedEffect())
		}
		if b.balance("cash") != 0 || b.commits != 1 {
			t.Fatalf("the rejected transaction was partially applied or retried (%d commit attempts)", b.commits)
		}
		b.closed["fees"] = false
		s = dedupetest.RunHandler(t.Context(), claim(t, client, bodyA).Operation, credit("cash", "fees"))
		if s.State != store.StateCompleted || b.balance("cash") != 1 {
			t.Errorf("got %v and balance %d, want completed and 1", s.State, b.balance("cash"))
		}
	})
}

func TestOnRejectedCanFailOperationPermanently(t *testing.T) {
	t.Parallel()
	withAccountDB(t, func(t *testing.T, b *accountDB, client *dedupe.Client) {
		b.closed["cash"] = true
		s := dedupetest.RunHandler(t.Context(), claim(t, client, bodyA).Operation,
			func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
				op.OnRejected(func(err error) error {
					return dedupe.Permanent(fmt.Errorf("the account is closed: %w", err))
				})
				return credit("cash")(ctx, op)
			})
		if s.State != store.StateFailed || s.Event != "fail" || b.Get(key).State != store.StateFailed {
			t.Errorf("got %v after event %s, want failed", s.State, s.Event)
		}
	})
}

// Otherwise one bad deploy would fail every operation for good, and a redrive would not help.
func TestOnRejectedCannotFailOperationForAMissingPermission(t *testing.T) {
	t.Parallel()
	giveUp := func(err error) error { return dedupe.GiveUp(dedupe.NotCommitted(err), nil) }
	malformed := errors.Join(store.ErrRejected, store.ErrMisconfigured)
	for name, c := range map[string]struct {
		err        error
		onRejected func(error) error
		want       store.State
	}{
		"Permanent":                      {store.ErrMisconfigured, dedupe.Permanent, store.StateRetryable},
		"GiveUp":                         {store.ErrMisconfigured, giveUp, store.StateRetryable},
		"Unknown still applies":          {store.ErrMisconfigured, dedupe.Unknown, store.StateUnknown},
		"a malformed write can be final": {malformed, dedupe.Permanent, store.StateFailed},
	} {
		withAccountDB(t, func(t *testing.T, b *accountDB, client *dedupe.Client) {
			b.misconfig = c.err
			s := dedupetest.RunHandler(t.Context(), claim(t, client, bodyA).Operation,
				func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
					op.OnRejected(c.onRejected)
					return credit("cash")(ctx, op)
				})
			if s.State != c.want {
				t.Errorf("%s: got %v, want %v", name, s.State, c.want)
			}
		})
	}
}

// An OnRejected callback that returns nil or panics must not make a rejected transaction look successful.
func TestRejectedTxIsNeverReportedAsCompleted(t *testing.T) {
	t.Parallel()
	for name, f := range map[string]func(error) error{
		"nil":    func(error) error { return nil },
		"panics": func(error) error { panic("boom") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withAccountDB(t, func(t *testing.T, b *accountDB, client *dedupe.Client) {
				b.closed["cash"] = true
				s := dedupetest.RunHandler(t.Context(), claim(t, client, bodyA).Operation,
					func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
						op.OnRejected(f)
						return credit("cash")(ctx, op)
					})
				if s.State != store.StateRetryable || !errors.Is(s.HandlerErr, store.ErrRejected) {
					t.Errorf("got %v, %v; want retryable", s.State, s.HandlerErr)
				}
			})
		})
	}
}

// The first commit request is delayed and succeeds after its retry has been rejected. When the engine tries to release
// the claim, it finds the operation completed and leaves it that way.
func TestDelayedTxCompletesAfterItsRetryIsRejected(t *testing.T) {
	t.Parallel()
	withAccountDB(t, func(t *testing.T, b *accountDB, client *dedupe.Client) {
		b.BeforeWrite = func(next store.Record) {
			if next.State == store.StateRetryable {
				b.mu.Lock()
				b.closed["cash"] = false
				b.mu.Unlock()
				_ = b.ApplyDelayedWrites()
			}
		}
		op := claim(t, client, bodyA).Operation
		b.closed["cash"] = true
		b.FailNext(delayed)
		s := dedupetest.RunHandler(t.Context(), op, credit("cash"))
		if s.State != store.StateCompleted || s.HandlerErr != nil || s.Event != "complete" {
			t.Errorf("got %v after event %s, %v; want completed", s.State, s.Event, s.HandlerErr)
		}
		if b.balance("cash") != 1 || b.Get(key).State != store.StateCompleted {
			t.Errorf("got balance %d and state %v, want 1 and completed", b.balance("cash"), b.Get(key).State)
		}
	})
}
