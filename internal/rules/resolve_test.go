package rules_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/sentinel"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/unaudited"
	"github.com/claimonce/claimonce/store"
)

func TestBeginReconcileRejectsIneligibleRecords(t *testing.T) {
	t.Parallel()
	for _, s := range startStates() {
		mapStore := newMapStore()
		client := newClient(t, mapStore, byMode["no_rerun"], dedupe.Config{})
		if s.rec.State != store.StateAbsent {
			mapStore.Put(atNow(s.rec))
		}
		c, err := engine.BeginReconcile(t.Context(), dedupetest.EngineOf(client), key,
			engine.ReconcileOptions{Lease: time.Minute})
		switch taken := mapStore.Get(key).Reconcile.Owner != s.rec.Reconcile.Owner; {
		case taken && (err != nil || c == nil || c.Record.State != store.StateUnknown):
			t.Errorf("%s: the lease was acquired, but BeginReconcile returned %v, %v", s.name, c, err)
		case !taken && (!errors.Is(err, sentinel.ErrNotAllowed) || c != nil):
			t.Errorf("%s: the lease was not acquired, but BeginReconcile returned %v, %v", s.name, c, err)
		}
	}
}

// A lookup must wait until every request that the owner could have sent to the provider has finished.
func TestNextLookupAt(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		locked, wrote, want time.Duration
	}{
		"marked unknown during the lease": {50 * time.Second, 10 * time.Second, 80 * time.Second},
		"marked unknown after the lease":  {50 * time.Second, 70 * time.Second, 100 * time.Second},
	} {
		taken := with(unknown(store.NoRerun), func(r *store.Record) {
			r.Lease.LockedUntil, r.Lease.HeartbeatAt = in(c.locked), in(c.wrote)
		})
		if got := taken.NextLookupAt(30 * time.Second); !got.Equal(in(c.want)) {
			t.Errorf("%s: got %v, want %v", name, got.Sub(noon), c.want)
		}
	}
}

func TestDecisionsRequireOperatorAndReason(t *testing.T) {
	t.Parallel()
	var seen []dedupe.Transition
	cfg := dedupe.Config{Observe: func(_ context.Context, o dedupe.Transition) { seen = append(seen, o) }}
	mapStore := newMapStore()
	mapStore.Put(atNow(unknown(store.NoRerun)))
	deduper := newClient(t, mapStore, byMode["no_rerun"], cfg)
	ctx := t.Context()
	for name, err := range map[string]error{
		"resolve without an operator": errOf(dedupetest.Resolve(ctx, deduper,
			loadRecord(ctx, deduper, key), "", "looked", store.StateRetryable, nil)),
		"resolve without a reason": errOf(dedupetest.Resolve(ctx, deduper,
			loadRecord(ctx, deduper, key), "ann", "", store.StateRetryable, nil)),
		"override without an operator": errOf(unaudited.Override(ctx, deduper, loadRecord(ctx, deduper, key),
			rules.OperatorOverride{
				Action: rules.ActionAllowRetry, Reason: "looked",
			})),
		"override without a reason": errOf(unaudited.Override(ctx, deduper, loadRecord(ctx, deduper, key),
			rules.OperatorOverride{
				Action: rules.ActionAllowRetry, Operator: "ann",
			})),
	} {
		if err == nil || errors.Is(err, sentinel.ErrNotAllowed) {
			t.Errorf("%s: got %v, want an error about the missing field", name, err)
		}
	}
	if _, swaps := mapStore.TakeCallCounts(); swaps+len(seen) > 0 {
		t.Errorf("incomplete decisions caused %d writes and %d observed transitions, want none", swaps, len(seen))
	}
	if _, err := dedupetest.Resolve(ctx, deduper, loadRecord(ctx, deduper, key),
		"ann", "phoned", store.StateRetryable, nil); err != nil {
		t.Fatal(err)
	}
	if _, err := dedupetest.Resolve(ctx, deduper, loadRecord(ctx, deduper, key),
		"bob", "purged", store.StateTerminated, nil); err != nil {
		t.Fatal(err)
	}
	if _, err := unaudited.Override(ctx, deduper, loadRecord(ctx, deduper, key),
		rules.OperatorOverride{
			Action: rules.ActionAllowRetry, Operator: "eve", Reason: "wrong",
		}); err != nil {
		t.Fatal(err)
	}
	if len(seen) != 3 || seen[0].Operator != "ann" || seen[0].Reason != "phoned" ||
		seen[1].Operator != "bob" || seen[2].Operator != "eve" {
		t.Errorf("observed %+v, want three transitions with their operator and reason", seen)
	}
	err := errOf(dedupetest.Resolve(ctx, deduper, loadRecord(ctx, deduper, key), "ann", "again",
		store.StateRetryable,
		nil))
	if !errors.Is(err, sentinel.ErrNotAllowed) || seen[3].Outcome != outcome.NotAllowed || seen[3].Err != nil {
		t.Errorf("observed %+v, want the rejection reported as NotAllowed rather than as a store error", seen[3])
	}
}

func errOf(_ store.Record, err error) error { return err }

func TestLateCompletionOverridesTerminationOnlyToRecordAnEffect(t *testing.T) {
	t.Parallel()
	sends := &store.Result{OutboxMessages: []store.OutboxMessage{{To: "refunds"}}}
	paid := []store.Step{{Name: "pay", State: store.StepCompleted, ProviderID: "re_1"}}
	r, later := rules.Rules{Window: time.Hour, Lease: time.Minute}, noon.Add(time.Hour)
	running := r.Apply(&store.Record{}, rules.Claim{Owner: "w", Fingerprint: "f", Mode: store.Rerun}, noon).Next
	ended := r.Apply(running, rules.Resolve{To: store.StateTerminated, Operator: "ann"}, later).Next
	resolved := r.Apply(running, rules.Resolve{To: store.StateCompleted, Operator: "ann"}, later).Next
	for _, late := range []rules.Complete{
		{Owner: "w", CommitsTx: true}, {Owner: "w", Result: sends, StepOutcomes: paid},
	} {
		if d := r.Apply(resolved, late, later); d.Write || d.Outcome != outcome.Lost || d.Incident == 0 {
			t.Errorf("%+v after resolve: got %v with incident %v, want lost and an incident",
				late, d.Outcome, d.Incident)
		}
	}
	for name, c := range map[string]struct {
		report rules.Complete
		want   store.State
	}{
		"plain success":  {rules.Complete{}, store.StateCompleted},
		"a transaction":  {rules.Complete{CommitsTx: true}, store.StateTerminated},
		"a message":      {rules.Complete{Result: sends}, store.StateTerminated},
		"a late payment": {rules.Complete{CommitsTx: true, Result: sends, StepOutcomes: paid}, store.StateCompleted},
	} {
		c.report.Owner = "w"
		if d := r.Apply(ended, c.report, later); d.Next.State != c.want || d.Incident == 0 {
			t.Errorf("%s: got %s with incident %v, want %s and an incident", name, d.Next.State, d.Incident, c.want)
		}
	}
}

// With SameKey, the start of a Call's step is not written to the store, so a crash leaves a record with no steps.
func TestResolvedCallKeepsProviderIDWithoutARecordedStep(t *testing.T) {
	t.Parallel()
	r := rules.Rules{Window: 48 * time.Hour, Lease: time.Minute, MaxAttempts: 5, DownstreamKeyTTL: 24 * time.Hour}
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	call := rules.Claim{Owner: "w", Fingerprint: "a", Mode: store.Rerun, HandlerKind: store.HandlerCall}
	crashed := r.Apply(&store.Record{Key: key}, call, now).Next
	paid := rules.Resolve{To: store.StateCompleted, Operator: "ann", ProviderID: "re_91"}
	steps := r.Apply(crashed, paid, now.Add(time.Hour)).Next.Steps
	if len(steps) != 1 || steps[0].Name != key.Operation || steps[0].ProviderID != "re_91" {
		t.Errorf("got %+v, want one step, named after the operation, with provider ID re_91", steps)
	}
}
