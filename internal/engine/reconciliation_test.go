package engine_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/unaudited"
	"github.com/claimonce/claimonce/store"
)

// The reconciler recognizes its own writes when it retries them after a lost response.
func TestReconcileSucceedsDespiteLostResponses(t *testing.T) {
	t.Parallel()
	bubble(t, byMode["no_rerun"], dedupe.Config{}, func(t *testing.T, ln *faultyStore, client *dedupe.Client) {
		inHandler(t, client, func(context.Context, *dedupe.Operation) error { return errors.New("boom") })
		ln.FailNext(loseResponse)
		c, err := engine.BeginReconcile(t.Context(), dedupetest.EngineOf(client), key,
			engine.ReconcileOptions{VoidsKeys: true})
		if err != nil || c.Record.Downstream.VoidGeneration != 1 {
			t.Fatalf("BeginReconcile: got %+v, %v; want generation 1", c, err)
		}
		ln.FailNext(loseResponse)
		rec, err := c.Resolve(t.Context(), rules.Resolve{To: store.StateFailed, Reason: "voided"})
		if err != nil || rec.State != store.StateFailed {
			t.Fatalf("resolve: got %v, %v; want failed", rec.State, err)
		}
	})
}

// A failed write is reported to Observe as an error, without an outcome. Otherwise an observer could count a transition
// twice, or count one that never happened.
func TestFailedWriteIsObservedAsErrorOnly(t *testing.T) {
	t.Parallel()
	bubble(t, byMode["rerun"], dedupe.Config{}, func(t *testing.T, ln *faultyStore, _ *dedupe.Client) {
		var seen []dedupe.Transition
		var cfg dedupe.Config
		cfg.Observe = func(_ context.Context, o dedupe.Transition) { seen = append(seen, o) }
		client := newClient(t, ln, dedupe.AtLeastOnce(), cfg)
		ln.SetPersistentFault(loseRequest)
		_, err := dedupetest.EngineOf(client).Claim(t.Context(), request(t, client, key, bodyA))
		if !errors.Is(err, errStore) {
			t.Fatalf("got %v, want the store's error", err)
		}
		if len(seen) != 2 { // one for the claim and one for its release
			t.Fatalf("%d observations, want 2", len(seen))
		}
		for _, o := range seen {
			if o.Outcome != 0 || o.From != o.To || o.Err == nil || o.Incident != 0 || o.Key != key {
				t.Errorf("got %+v; want an error with no outcome or state change", o)
			}
		}
	})
}

// A panic in the Observe callback must not crash the worker.
func TestPanicInObserveDoesNotPreventCompletion(t *testing.T) {
	t.Parallel()
	var cfg dedupe.Config
	cfg.Observe = func(context.Context, dedupe.Transition) { panic("no") }
	bubble(t, dedupe.AtLeastOnce(), cfg, func(t *testing.T, ln *faultyStore, client *dedupe.Client) {
		s := dedupetest.RunHandler(t.Context(), claim(t, client, bodyA).Operation, sleepFor(time.Minute))
		if s.State != store.StateCompleted || ln.Get(key).State != store.StateCompleted {
			t.Errorf("got %v, want completed", s.State)
		}
	})
}

// Anyone can read the owner's token from a record, so ApplyEvent must not let a caller use it to act as the owner.
func TestApplyEventRejectsOwnerOnlyEvents(t *testing.T) {
	t.Parallel()
	bubble(t, byMode["no_rerun"], dedupe.Config{}, func(t *testing.T, _ *faultyStore, client *dedupe.Client) {
		seen := claim(t, client, bodyA).Record
		_, err := dedupetest.EngineOf(client).ApplyEvent(t.Context(), seen,
			rules.ReleaseClaim{Owner: seen.Lease.Owner, Cause: rules.CauseNotCommitted})
		if now := loadRecord(t.Context(), client, key); err == nil || now.Revision != seen.Revision {
			t.Errorf("got %v and state %v, want an error and no write", err, now.State)
		}
	})
}

func correction(body string) rules.OperatorOverride {
	res := &dedupe.Result{Body: []byte(body)}
	return rules.OperatorOverride{Action: rules.ActionCorrectResult, Operator: "ann", Reason: "typo", Result: res}
}

func TestACorrectionNeitherLosesNorRepeatsMessages(t *testing.T) {
	t.Parallel()
	_, client := newEncryptingClient(t)
	first := completing(t, client, dedupe.Result{Body: []byte("wrong")}, sendingTo(t, "mails"))
	if _, err := unaudited.Override(t.Context(), client, first, correction("right")); !errors.Is(err,
		dedupe.ErrNotAllowed) {
		t.Fatalf("with unsent messages: got %v, want a rejection", err)
	}
	rec, err := dedupetest.EngineOf(client).SendOutbox(t.Context(), first, false)
	if err != nil {
		t.Fatal(err)
	}
	if rec, err = unaudited.Override(t.Context(), client, rec, correction("right")); err != nil {
		t.Fatal(err)
	}
	if res := replayedResult(t, client, claim(t, client, bodyA).Record); string(res.Body) != "right" ||
		rec.HasUnsentMessages() {
		t.Errorf("got %q and %d messages, want the corrected body and no messages", res.Body, rec.Outbox.Count)
	}
	if dedupetest.EngineOf(client).Rules().Apply(&rec, rules.Complete{Owner: first.Lease.Owner, Result: first.Result},
		dedupetest.EngineOf(client).Now()).Write {
		t.Error("a late retry of the completion would undo the correction")
	}
}

func TestHarmfulCorrectionsAreRejected(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		codec  results.Codec
		replay store.ReplayMode
		body   string
	}{
		"drops encryption":   {codec: xor{}, body: "right"},
		"must not be stored": {replay: store.ReplayNever, body: "right"},
		"too large":          {body: "more than ten bytes"},
	} {
		mapStore := newMapStore()
		worker := newClient(t, mapStore, dedupe.AtLeastOnce(), dedupe.Config{
			Results: newResultStorage(t, results.Config{Codec: c.codec}),
		})
		rec := completing(t, worker, dedupe.Result{Body: []byte("wrong"), Replay: c.replay})
		other := newClient(t, mapStore, dedupe.AtLeastOnce(), dedupe.Config{MaxResultBytes: 10})
		_, err := unaudited.Override(t.Context(), other, rec, correction(c.body))
		if err == nil || mapStore.Get(key).Revision != rec.Revision {
			t.Errorf("%s: got %v, want an error and no write", name, err)
		}
	}
}
