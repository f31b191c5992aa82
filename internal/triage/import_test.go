package triage_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

func lostKeys(n int) (keys []dedupe.Key) {
	for i := range n {
		keys = append(keys, dedupe.Key{Tenant: "acme", Operation: "refund", ID: fmt.Sprint("lost-", i)})
	}
	return keys
}

func importAll(ctx context.Context, d *triage.Client, keys ...dedupe.Key) (triage.ImportPlan, error) {
	return d.Import(ctx, must(d.PlanImport(ctx, keys, triage.RateAndProgressOptions{})), ann,
		triage.RateAndProgressOptions{})
}

func TestImportedKeyIsADuplicateForEveryCaller(t *testing.T) {
	t.Parallel()
	d, _ := newClient(nil)
	lost := lostKeys(1)[0]
	must(importAll(t.Context(), d, lost))
	for body, age := range map[string]time.Duration{`{"amount":1}`: 0, `[2]`: 90 * 24 * time.Hour} {
		reply, err := dedupe.Do(t.Context(), d.Dedupe, lost, []byte(body), dedupe.AtLeastOnce(),
			func(context.Context, *dedupe.Operation) (string, error) { return "ran", nil },
			dedupe.CreatedAt(time.Now().Add(-age)))
		if err != nil || !reply.Skipped || !reply.Omitted || reply.Action != dedupe.ActionAck {
			t.Errorf("%s: got %+v, %v, want a duplicate without a result", body, reply, err)
		}
	}
	stored := must(engine.FromClient(d.Dedupe).Load(t.Context(), lost))
	sender := outbox.SendFunc(func(context.Context, store.OutboxBatch) error { return nil })
	producer := must(dedupe.NewClient(memstore.New(), dedupe.Config{Sender: sender}))
	messages := []dedupe.OutboxMessage{{To: "payouts", Operation: "payout", Key: lost.ID}}
	err := outbox.Stage(t.Context(), producer, lost, messages,
		func(store.Precondition, store.Record) (store.Record, error) { return stored, store.ErrConflict })
	if !errors.Is(err, outbox.ErrDuplicate) {
		t.Errorf("a producer got %v, want a duplicate", err)
	}
	entries := history(t.Context(), d, lost)
	if len(entries) != 1 || entries[0].Operator != ann.Name || entries[0].Reason != ann.Reason {
		t.Errorf("got audit history %+v, want one entry for the operator's import", entries)
	}
}

func TestImportLeavesExistingRecordsForOperatorToResolve(t *testing.T) {
	t.Parallel()
	for _, outcome := range []error{errDown, dedupe.NotCommitted(errDown), dedupe.Permanent(errDown)} {
		d, rec := newClient(outcome)
		keys := append(lostKeys(2), key, key)
		result := must(importAll(t.Context(), d, keys...))
		if !slices.Equal(result.NewKeys, keys[:2]) || len(result.Unresolved) != 1 || result.Completed != 0 {
			t.Fatalf("%s: got %+v, want two new keys and one unresolved record", rec.State, result)
		}
		must(d.Decide(t.Context(), must(engine.FromClient(d.Dedupe).Load(t.Context(), result.Unresolved[0].Key)),
			triage.Decision{Action: triage.ActionResolve, By: ann, Revision: rec.Revision, SkipSteps: true}))
		again := must(importAll(t.Context(), d, keys...))
		if again.Completed != 3 || len(again.NewKeys)+len(again.Unresolved) > 0 || deliver(t.Context(), d, key, nil) {
			t.Errorf("%s: got %+v, want three completed keys that never run", rec.State, again)
		}
	}
}

func TestImportReportsRecordsCreatedAfterPlanning(t *testing.T) {
	t.Parallel()
	d, _ := newClient(nil)
	keys := lostKeys(3)
	plan := must(d.PlanImport(t.Context(), keys, triage.RateAndProgressOptions{}))
	deliver(t.Context(), d, keys[0], nil)
	deliver(t.Context(), d, keys[1], errDown)
	result := must(d.Import(t.Context(), plan, ann, triage.RateAndProgressOptions{}))
	if !slices.Equal(result.NewKeys, keys[2:]) || result.Completed != 1 || len(result.Unresolved) != 1 {
		t.Fatalf("got %+v, want one new, one completed and one unresolved key", result)
	}
	if rec := must(engine.FromClient(d.Dedupe).Load(t.Context(), keys[1])); rec.State != store.StateUnknown {
		t.Errorf("got state %s, want unknown", rec.State)
	}
}

func TestImportedRecordOutlivesAnyRunnableMessage(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	for window, want := range map[time.Duration]time.Duration{day: 29 * day, 90 * day: 90 * day} {
		client := must(dedupe.NewClient(memstore.New(), dedupe.Config{Window: window}))
		must(importAll(t.Context(), &triage.Client{Dedupe: client, AuditSink: &audit.Memory{}}, key))
		rec := must(engine.FromClient(client).Load(t.Context(), key))
		if got := rec.ExpiresAt.Sub(rec.EndedAt).Truncate(day); got != want || rec.Window != want {
			t.Errorf("a window of %v: got %v and %v, want %v", window, got, rec.Window, want)
		}
	}
}

func TestImportWritesNothingIfValidationOrAuditFails(t *testing.T) {
	t.Parallel()
	keys := lostKeys(2)
	for name, spoil := range map[string]func(*triage.Client, *triage.ImportPlan, *triage.Actor){
		"a trail": func(d *triage.Client, _ *triage.ImportPlan, _ *triage.Actor) { d.AuditSink = nil },
		"a working trail": func(d *triage.Client, _ *triage.ImportPlan, _ *triage.Actor) {
			d.AuditSink = sink(brokenSink)
		},
		"a name":      func(_ *triage.Client, _ *triage.ImportPlan, by *triage.Actor) { by.Name = " " },
		"a reason":    func(_ *triage.Client, _ *triage.ImportPlan, by *triage.Actor) { by.Reason = " " },
		"a valid key": func(_ *triage.Client, p *triage.ImportPlan, _ *triage.Actor) { p.NewKeys[1].ID = "a\nb" },
	} {
		d, _ := newClient(nil)
		plan, by := triage.ImportPlan{NewKeys: slices.Clone(keys)}, ann
		spoil(d, &plan, &by)
		result, err := d.Import(t.Context(), plan, by, triage.RateAndProgressOptions{})
		rec := must(engine.FromClient(d.Dedupe).Load(t.Context(), keys[0]))
		if err == nil || len(result.NewKeys) > 0 || rec.Imported {
			t.Errorf("without %s: got %+v, %v, want an error and no record", name, result, err)
		}
	}
}

func TestImportHonorsRateLimitAndResumesAfterInterruption(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d, _ := newClient(nil)
		keys, handled := lostKeys(100), 0
		ctx, cancel := context.WithTimeout(t.Context(), 2950*time.Millisecond)
		defer cancel()
		opts := triage.RateAndProgressOptions{PerSecond: 10, Progress: func() { handled++ }}
		result, err := d.Import(ctx, triage.ImportPlan{NewKeys: keys}, ann, opts)
		if !errors.Is(err, context.DeadlineExceeded) || !slices.Equal(result.NewKeys, keys[:30]) || handled != 30 {
			t.Fatalf("got %d keys, %d progress calls, %v; want 30, 30, timeout", len(result.NewKeys), handled, err)
		}
		rest := must(importAll(t.Context(), d, keys...))
		if rest.Completed != 30 || !slices.Equal(rest.NewKeys, keys[30:]) {
			t.Errorf("got %d completed and %d new, want 30 and 70", rest.Completed, len(rest.NewKeys))
		}
	})
}

func TestImportStopsWhenAuditWriteFails(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d, _ := newClient(nil)
		d.AuditSink = sink(func(_ context.Context, e audit.Entry) error {
			if e.KeyHash != "" {
				return audit.ErrRejected
			}
			return nil
		})
		result, err := d.Import(t.Context(), triage.ImportPlan{NewKeys: lostKeys(5)}, ann,
			triage.RateAndProgressOptions{PerSecond: 1})
		if _, unaudited := errors.AsType[*audit.UnauditedError](err); !unaudited || len(result.NewKeys) != 1 {
			t.Errorf("got %+v, %v, want one imported key and an UnauditedError", result, err)
		}
	})
}

func importFailed(ctx context.Context, d *triage.Client, keys ...dedupe.Key) triage.ImportPlan {
	return must(d.Import(ctx, must(d.PlanImportAsTerminated(ctx, keys, triage.RateAndProgressOptions{})), ann,
		triage.RateAndProgressOptions{}))
}

// A duplicate request must not be reported as a payload mismatch. That error tells the client to use a new key, which
// would pay for a completed operation a second time.
func TestImportedKeyStillDeduplicatesAfterRetryIsRevoked(t *testing.T) {
	t.Parallel()
	lost := lostKeys(1)[0]
	resolutions := map[triage.Action]error{triage.ActionResolve: nil, triage.ActionTerminate: dedupe.ErrTerminated}
	for name, reopen := range map[string]func(context.Context, *triage.Client){
		"imported as done": func(ctx context.Context, d *triage.Client) {
			must(importAll(ctx, d, lost))
			force(ctx, d, lost, triage.ActionTerminate, triage.ActionAllowRetry)
		},
		"imported as failed": func(ctx context.Context, d *triage.Client) {
			importFailed(ctx, d, lost)
			force(ctx, d, lost, triage.ActionAllowRetry)
		},
	} {
		for action, want := range resolutions {
			d, _ := newClient(nil)
			reopen(t.Context(), d)
			force(t.Context(), d, lost, action)
			reply, err := dedupe.Do(t.Context(), d.Dedupe, lost, []byte(`{}`), dedupe.AtMostOnce(),
				func(context.Context, *dedupe.Operation) (string, error) { return "ran", nil })
			if !errors.Is(err, want) || !reply.Skipped {
				t.Errorf("%s, then %s: got %+v, %v, want a duplicate with the error %v", name, action, reply, err, want)
			}
		}
	}
}

// The producer must get ErrTerminated. ErrDuplicate would imply that the work was committed, and the error for a shared
// operation name would recommend renaming the operation, which lets every key run again.
func TestStageReturnsErrTerminatedForKeyImportedAsTerminated(t *testing.T) {
	t.Parallel()
	d, _ := newClient(nil)
	lost := lostKeys(1)[0]
	importFailed(t.Context(), d, lost)
	stored := must(engine.FromClient(d.Dedupe).Load(t.Context(), lost))
	sender := outbox.SendFunc(func(context.Context, store.OutboxBatch) error { return nil })
	producer := must(dedupe.NewClient(memstore.New(), dedupe.Config{Sender: sender}))
	messages := []dedupe.OutboxMessage{{To: "payouts", Operation: "payout", Key: lost.ID}}
	err := outbox.Stage(t.Context(), producer, lost, messages,
		func(store.Precondition, store.Record) (store.Record, error) { return stored, store.ErrConflict })
	if !errors.Is(err, dedupe.ErrTerminated) {
		t.Errorf("got %v, want %v", err, dedupe.ErrTerminated)
	}
}

// An existing failed record is reported as unresolved. It tells the caller that placing a new order is safe, so the
// operator must still terminate it.
func TestImportAsTerminatedAddsNewKeysAndReportsFailedRecords(t *testing.T) {
	t.Parallel()
	d, _ := newClient(dedupe.Permanent(errDown))
	lost := lostKeys(1)[0]
	importFailed(t.Context(), d, lost)
	again := importFailed(t.Context(), d, lost, key)
	if again.Terminated != 1 || len(again.NewKeys) > 0 || len(again.Unresolved) != 1 || again.Unresolved[0].Key != key {
		t.Errorf("got %+v, want one terminated key and the failed record reported as unresolved", again)
	}
}
