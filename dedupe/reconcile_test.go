package dedupe_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/store"
)

func TestTakeRefusesWhatIsNotToBeReconciled(t *testing.T) {
	t.Parallel()
	for _, s := range startStates() {
		reg := newRegister()
		l := newLedger(t, reg, byMode["reconcile"])
		if s.rec.State != store.StateAbsent {
			reg.Put(atNow(s.rec))
		}
		c, err := reconcile.Take(t.Context(), ledgertest.Engine(l), key, reconcile.TakeOptions{For: time.Minute})
		switch taken := reg.Get(key).TakenBy != s.rec.TakenBy; {
		case taken && (err != nil || c == nil || c.Record.State != store.StateUnknown):
			t.Errorf("%s: taken, but got %v, %v", s.name, c, err)
		case !taken && (!errors.Is(err, dedupe.ErrRefused) || c != nil):
			t.Errorf("%s: not taken, but got %v, %v", s.name, c, err)
		}
	}
}

// The answer is bound to the write that took the record: any change in between makes it void.
func TestResolveNeedsTheRecordAsItWasTaken(t *testing.T) {
	t.Parallel()
	bubble(t, byMode["reconcile"], func(t *testing.T, ln *line, l *dedupe.Ledger) {
		inHandler(t, l, func(context.Context, *dedupe.Operation) error { return errors.New("boom") })
		c, err := reconcile.Take(t.Context(), ledgertest.Engine(l), key, reconcile.TakeOptions{})
		if err != nil || c.Record.TakenUntil.Sub(c.Record.OwnerWroteAt) != time.Minute {
			t.Fatalf("got %+v, %v; want it taken for the lease", c, err)
		}
		changed := ln.Get(key)
		changed.Revision = "another"
		ln.Put(changed)
		if _, err := c.Resolve(t.Context(), store.StateReleased, nil, "asked"); !errors.Is(err, store.ErrConflict) {
			t.Errorf("got %v, want %v", err, store.ErrConflict)
		}
		if rec := ln.Get(key); rec.State != store.StateUnknown {
			t.Errorf("the record is %v, want unknown", rec.State)
		}
	})
}

// The provider is asked only after every request that the owner could have sent has ended.
func TestAskFrom(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		locked, wrote, want time.Duration
	}{
		"doubted in its lease": {50 * time.Second, 10 * time.Second, 80 * time.Second},
		"doubted late":         {50 * time.Second, 70 * time.Second, 100 * time.Second},
	} {
		taken := reconcile.Case{
			Record: with(unknown(dedupe.Reconcile), func(r *store.Record) {
				r.LockedUntil, r.OwnerWroteAt = in(c.locked), in(c.wrote)
			}),
		}
		if got := taken.AskFrom(30 * time.Second); !got.Equal(in(c.want)) {
			t.Errorf("%s: got %v, want %v", name, got.Sub(noon), c.want)
		}
	}
}

// Answers lost on their way are recognised.
func TestReconcileWithLostAnswers(t *testing.T) {
	t.Parallel()
	bubble(t, byMode["reconcile"], func(t *testing.T, ln *line, l *dedupe.Ledger) {
		inHandler(t, l, func(context.Context, *dedupe.Operation) error { return errors.New("boom") })
		ln.fail(loseAnswer)
		c, err := reconcile.Take(t.Context(), ledgertest.Engine(l), key, reconcile.TakeOptions{Voids: true})
		if err != nil || c.Record.Generation != 1 {
			t.Fatalf("take: got %+v, %v; want generation 1", c, err)
		}
		ln.fail(loseAnswer)
		rec, err := c.Resolve(t.Context(), store.StateFailed, nil, "voided")
		if err != nil || rec.State != store.StateFailed {
			t.Fatalf("resolve: got %v, %v; want failed", rec.State, err)
		}
	})
}

func TestOperatorsSayWhoAndWhy(t *testing.T) {
	t.Parallel()
	var seen []dedupe.Observation
	cfg := byMode["reconcile"]
	cfg.Observe = func(_ context.Context, o dedupe.Observation) { seen = append(seen, o) }
	reg := newRegister()
	reg.Put(atNow(unknown(dedupe.Reconcile)))
	l := newLedger(t, reg, cfg)
	ctx := t.Context()
	for name, err := range map[string]error{
		"resolve without who": second(operator.Resolve(ctx, l,
			lookedAt(ctx, l, key), "", "looked", store.StateReleased, nil)),
		"resolve without why": second(operator.Resolve(ctx, l,
			lookedAt(ctx, l, key), "ann", "", store.StateReleased, nil)),
		"override without who": second(operator.Override(ctx, l, lookedAt(ctx, l, key), rules.Override{
			Action: rules.ActionRelease, Reason: "looked", Resend: "ann",
		})),
		"override without why": second(operator.Override(ctx, l, lookedAt(ctx, l, key), rules.Override{
			Action: rules.ActionRelease, Operator: "ann", Resend: "ann",
		})),
		"override without resend": second(operator.Override(ctx, l, lookedAt(ctx, l, key), rules.Override{
			Action: rules.ActionRelease, Operator: "ann", Reason: "looked",
		})),
	} {
		if err == nil || errors.Is(err, dedupe.ErrRefused) {
			t.Errorf("%s: got %v, want an error that asks for it", name, err)
		}
	}
	if _, swaps := reg.Calls(); swaps+len(seen) > 0 {
		t.Errorf("%d writes and %d observations of incomplete decisions", swaps, len(seen))
	}
	if _, err := operator.Resolve(ctx, l, lookedAt(ctx, l, key),
		"ann", "phoned", store.StateReleased, nil); err != nil {
		t.Fatal(err)
	}
	if _, err := operator.Override(ctx, l, lookedAt(ctx, l, key),
		rules.Override{Action: rules.ActionDismiss, Operator: "bob", Reason: "purged"}); err != nil {
		t.Fatal(err)
	}
	if _, err := operator.Override(ctx, l, lookedAt(ctx, l, key),
		rules.Override{Action: rules.ActionForget, Operator: "eve", Reason: "wrong", Resend: "eve"}); err != nil {
		t.Fatal(err)
	}
	if len(seen) != 3 || seen[0].Operator != "ann" || seen[0].Reason != "phoned" ||
		seen[1].Operator != "bob" || seen[2].Resend != "eve" {
		t.Errorf("observed %+v; want who, why, and who sends again", seen)
	}
	err := second(operator.Resolve(ctx, l, lookedAt(ctx, l, key), "ann", "again", store.StateReleased, nil))
	if !errors.Is(err, dedupe.ErrRefused) || seen[3].Outcome != dedupe.OutcomeRefused || seen[3].Err != nil {
		t.Errorf("a refusal is an outcome, not a failure of the store: %+v", seen[3])
	}
}

func second(_ store.Record, err error) error { return err }

// A failed write is not observed as a decision. Otherwise it could be counted twice, or without having happened.
func TestObservationOfAFailedWrite(t *testing.T) {
	t.Parallel()
	bubble(t, byMode["rerun"], func(t *testing.T, ln *line, _ *dedupe.Ledger) {
		var seen []dedupe.Observation
		cfg := byMode["rerun"]
		cfg.Observe = func(_ context.Context, o dedupe.Observation) { seen = append(seen, o) }
		l := newLedger(t, ln, cfg)
		ln.set(neverArrives)
		_, err := ledgertest.Engine(l).Claim(t.Context(), request(t, l, key, bodyA))
		if !errors.Is(err, errStore) {
			t.Fatalf("got %v, want the store's error", err)
		}
		if len(seen) != 2 { // the claim, and its release
			t.Fatalf("%d observations, want 2", len(seen))
		}
		for _, o := range seen {
			if o.Outcome != 0 || o.From != o.To || o.Err == nil || o.Note != 0 || o.Key != key {
				t.Errorf("got %+v; want the error alone", o)
			}
		}
	})
}

// A callback that panics must not end a worker.
func TestObserveThatPanics(t *testing.T) {
	t.Parallel()
	cfg := byMode["rerun"]
	cfg.Observe = func(context.Context, dedupe.Observation) { panic("no") }
	bubble(t, cfg, func(t *testing.T, ln *line, l *dedupe.Ledger) {
		s := ledgertest.Run(t.Context(), claim(t, l, bodyA).Operation, lasting(time.Minute))
		if s.State != store.StateCompleted || ln.Get(key).State != store.StateCompleted {
			t.Errorf("got %v, want completed", s.State)
		}
	})
}
