package dynamo_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/operator"
)

// An answer that came too late is void, whoever gave it. What is left of its large result proves nothing: the next
// reconciler asks the provider, and does not take it for what the handler returned.
func TestVoidAnswerIsNotTakenForTheHandlersResult(t *testing.T) {
	t.Parallel()
	for name, late := range map[string]func(
		ctx context.Context, l *dedupe.Ledger, seen dedupe.Record, first *reconcile.Case, res *dedupe.Result,
	) error{
		"operator": func(
			ctx context.Context, l *dedupe.Ledger, seen dedupe.Record, _ *reconcile.Case, res *dedupe.Result,
		) error {
			_, err := operator.Resolve(ctx, l, seen, "ann", "the provider's page shows it", dedupe.StateCompleted, res)
			return err
		},
		"reconciler": func(
			ctx context.Context, _ *dedupe.Ledger, _ dedupe.Record, first *reconcile.Case, res *dedupe.Result,
		) error {
			_, err := first.Resolve(ctx, dedupe.StateCompleted, res, "")
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				l, key := newLedger(t, r.store, dedupe.Config{OnAbandoned: dedupe.Reconcile}), keyOf(t)
				run(t, want(t, l, key, `{}`, dedupe.OutcomeClaimed).Operation,
					dedupe.Result{}, dedupe.Unknown(errors.New("no answer")))
				seen := r.load(t, key)
				take := func() *reconcile.Case {
					t.Helper()
					c, err := reconcile.Take(t.Context(), l, key, reconcile.TakeOptions{For: time.Minute})
					if err != nil {
						t.Fatal(err)
					}
					return c
				}
				first := take()
				pass(time.Hour)
				second := take()
				err := late(t.Context(), l, seen, first, &dedupe.Result{Body: []byte(noise(1, 5000))})
				if !errors.Is(err, dedupe.ErrConflict) {
					t.Fatalf("the late answer: got %v, want a conflict", err)
				}
				if rec, ok, err := second.ResolveReturned(t.Context()); ok || err != nil {
					t.Fatalf("got %v, %t, %v; want nothing found", rec.State, ok, err)
				}
				want(t, l, key, `{}`, dedupe.OutcomePending)
				rec, err := second.Resolve(t.Context(), dedupe.StateReleased, nil, "not committed")
				if err != nil || rec.State != dedupe.StateReleased {
					t.Errorf("the provider's answer: got %v, %v; want it released", rec.State, err)
				}
			})
		})
	}
}

// An answer that is written is fetched like any other result, with the owner's beside it.
func TestAnswersOfTwoAreKeptApart(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		key := keyOf(t)
		unknown := sample(t, "claimed")
		unknown.State = dedupe.StateUnknown
		r.put(t, dedupe.AbsentAt(noon), unknown)
		owners, answer := sample(t, "large"), sample(t, "large")
		owners.Result.Body, owners.Owner, answer.Owner = []byte(noise(1, 3000)), unknown.Owner, unknown.Owner
		answer.Result.Body, answer.Revision = []byte(noise(2, 3000)), "rev-A"
		expect := dedupe.AtRevision("another")
		if _, err := r.store.Swap(t.Context(), key, expect.ByOwner(), owners); !errors.Is(err, dedupe.ErrConflict) {
			t.Fatalf("got %v, want a conflict", err)
		}
		r.put(t, dedupe.AtRevision(unknown.Revision), answer)
		r.wantStored(t, key, answer)
		res, ok, err := r.store.FindResult(t.Context(), unknown)
		if err != nil || !ok || string(res.Body) != noise(1, 3000) {
			t.Errorf("got %d bytes, %t, %v; want what the owner had written", len(res.Body), ok, err)
		}
	})
}
