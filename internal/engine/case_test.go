package engine_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/internal/admin"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
)

// The answer is bound to the write that took the record: any change in between makes it void.
func TestResolveNeedsTheRecordAsItWasTaken(t *testing.T) {
	t.Parallel()
	bubble(t, byMode["no_rerun"], dedupe.Config{}, func(t *testing.T, ln *line, l *dedupe.Ledger) {
		inHandler(t, l, func(context.Context, *dedupe.Operation) error { return errors.New("boom") })
		c, err := engine.Take(t.Context(), ledgertest.Engine(l), key, engine.TakeOptions{})
		if err != nil || c.Record.Reconcile.Until.Sub(c.Record.Lease.HeartbeatAt) != time.Minute {
			t.Fatalf("got %+v, %v; want it taken for the lease", c, err)
		}
		changed := ln.Get(key)
		changed.Revision = "another"
		ln.Put(changed)
		_, err = c.Resolve(t.Context(), rules.Resolve{To: store.StateRetryable, Reason: "asked"})
		if !errors.Is(err, store.ErrConflict) {
			t.Errorf("got %v, want %v", err, store.ErrConflict)
		}
		if rec := ln.Get(key); rec.State != store.StateUnknown {
			t.Errorf("the record is %v, want unknown", rec.State)
		}
	})
}

// Answers lost on their way are recognised.
func TestReconcileWithLostAnswers(t *testing.T) {
	t.Parallel()
	bubble(t, byMode["no_rerun"], dedupe.Config{}, func(t *testing.T, ln *line, l *dedupe.Ledger) {
		inHandler(t, l, func(context.Context, *dedupe.Operation) error { return errors.New("boom") })
		ln.Fail(loseAnswer)
		c, err := engine.Take(t.Context(), ledgertest.Engine(l), key, engine.TakeOptions{Voids: true})
		if err != nil || c.Record.Downstream.VoidGeneration != 1 {
			t.Fatalf("take: got %+v, %v; want generation 1", c, err)
		}
		ln.Fail(loseAnswer)
		rec, err := c.Resolve(t.Context(), rules.Resolve{To: store.StateFailed, Reason: "voided"})
		if err != nil || rec.State != store.StateFailed {
			t.Fatalf("resolve: got %v, %v; want failed", rec.State, err)
		}
	})
}

// A failed write is not observed as a decision. Otherwise it could be counted twice, or without having happened.
func TestObservationOfAFailedWrite(t *testing.T) {
	t.Parallel()
	bubble(t, byMode["rerun"], dedupe.Config{}, func(t *testing.T, ln *line, _ *dedupe.Ledger) {
		var seen []dedupe.Observation
		var cfg dedupe.Config
		cfg.Observe = func(_ context.Context, o dedupe.Observation) { seen = append(seen, o) }
		l := newLedger(t, ln, dedupe.AtLeastOnce(), cfg)
		ln.Set(neverArrives)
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
	var cfg dedupe.Config
	cfg.Observe = func(context.Context, dedupe.Observation) { panic("no") }
	bubble(t, dedupe.AtLeastOnce(), cfg, func(t *testing.T, ln *line, l *dedupe.Ledger) {
		s := ledgertest.Run(t.Context(), claim(t, l, bodyA).Operation, lasting(time.Minute))
		if s.State != store.StateCompleted || ln.Get(key).State != store.StateCompleted {
			t.Errorf("got %v, want completed", s.State)
		}
	})
}

// Anybody can read the owner's token from a record. Apply must not let them act as the owner.
func TestApplyRefusesAnOwnersEvents(t *testing.T) {
	t.Parallel()
	bubble(t, byMode["no_rerun"], dedupe.Config{}, func(t *testing.T, _ *line, l *dedupe.Ledger) {
		seen := claim(t, l, bodyA).Record
		_, err := ledgertest.Engine(l).Apply(t.Context(), seen,
			rules.Release{Owner: seen.Lease.Owner, Cause: rules.CauseNotCommitted})
		if now := lookedAt(t.Context(), l, key); err == nil || now.Revision != seen.Revision {
			t.Errorf("got %v and state %v, want an error and no write", err, now.State)
		}
	})
}

func correction(body string) rules.Override {
	res := &dedupe.Result{Body: []byte(body)}
	return rules.Override{Action: rules.ActionCorrect, Operator: "ann", Reason: "typo", Result: res}
}

func TestUSR20_ACorrectionNeitherLosesNorRepeatsMessages(t *testing.T) {
	t.Parallel()
	_, l := sealing(t)
	first := completing(t, l, dedupe.Result{Body: []byte("wrong")}, sendingTo(t, "mails"))
	if _, err := admin.Override(t.Context(), l, first, correction("right")); !errors.Is(err, dedupe.ErrNotAllowed) {
		t.Fatalf("with unsent messages: got %v, want a refusal", err)
	}
	rec, err := ledgertest.Engine(l).Dispatch(t.Context(), first, false)
	if err != nil {
		t.Fatal(err)
	}
	if rec, err = admin.Override(t.Context(), l, rec, correction("right")); err != nil {
		t.Fatal(err)
	}
	if res := replayedResult(t, l, claim(t, l, bodyA).Record); string(res.Body) != "right" || rec.Undispatched() {
		t.Errorf("got %q and %d messages, want right and none", res.Body, rec.Outbox.Count)
	}
	if ledgertest.Engine(l).Rules().Step(&rec, rules.Complete{Owner: first.Lease.Owner, Result: first.Result},
		ledgertest.Engine(l).Now()).Write {
		t.Error("a late repeat of the completion undoes the correction")
	}
}

func TestUSR20_HarmfulCorrectionsAreRefused(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		codec  results.Codec
		replay store.Replay
		body   string
	}{
		"loses the seal":     {codec: xor{}, body: "right"},
		"must not be stored": {replay: store.ReplayNever, body: "right"},
		"too large":          {body: "more than ten bytes"},
	} {
		reg := newRegister()
		worker := newLedger(t, reg, dedupe.AtLeastOnce(), dedupe.Config{
			Results: keeper(t, results.Config{Codec: c.codec}),
		})
		rec := completing(t, worker, dedupe.Result{Body: []byte("wrong"), Replay: c.replay})
		other := newLedger(t, reg, dedupe.AtLeastOnce(), dedupe.Config{MaxResult: 10})
		_, err := admin.Override(t.Context(), other, rec, correction(c.body))
		if err == nil || reg.Get(key).Revision != rec.Revision {
			t.Errorf("%s: got %v, want an error and no write", name, err)
		}
	}
}
