package triage_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/store"
)

var (
	retryAll     = triage.Decision{Action: triage.ActionAllowRetry, By: ann}
	terminateAll = triage.Decision{Action: triage.ActionTerminate, By: ann}
	resolveAll   = triage.Decision{Action: triage.ActionResolve, By: ann}
)

// listOf waits an hour for all leases to expire, then returns a key list stamped with the current time.
func listOf(state dedupe.State, ids ...string) triage.BulkKeyList {
	time.Sleep(time.Hour)
	list := triage.BulkKeyList{State: state, AsOf: time.Now(), Step: "pay"}
	for _, id := range ids {
		list.Keys = append(list.Keys, job(id))
	}
	return list
}

func (b fixture) preview(list triage.BulkKeyList, dec triage.Decision) triage.BulkDecision {
	return must(b.PlanBulk(b.t.Context(), list, dec, triage.RateAndProgressOptions{}))
}

// wantSkipped applies dec to a single-key list and checks that the key is skipped for the given reason, leaving its
// record and the audit trail unchanged.
func (b fixture) wantSkipped(list triage.BulkKeyList, dec triage.Decision, why string) {
	b.t.Helper()
	before := b.load(list.Keys[0].ID)
	entries := len(history(b.t.Context(), b.Client, before.Key))
	plan := b.preview(list, dec)
	for _, got := range []triage.BulkDecision{plan, b.apply(plan)} {
		if len(got.Records) > 0 || len(got.Skipped) != 1 || !strings.Contains(got.Skipped[0].Reason, why) {
			b.t.Errorf("got records %v, skipped %v; want only a skip with %q", ids(got.Records), got.Skipped, why)
		}
	}
	audited := len(history(b.t.Context(), b.Client, before.Key)) > entries
	if audited || b.load(before.Key.ID).Revision != before.Revision {
		b.t.Error("the skipped record was modified or has a new audit entry")
	}
}

func declineOne(b fixture, id string) { b.decline(id) }

func stayQueued(fixture, string) {}

func TestBulkDecidesAndAuditsEachListedKeyOnce(t *testing.T) {
	skipSteps, drop := resolveAll, resolveAll
	skipSteps.SkipSteps = true
	drop.DropMessages = true
	for name, c := range map[string]struct {
		arrange func(fixture, string)
		state   dedupe.State
		dec     triage.Decision
		want    store.State
		warning string
	}{
		"retry failed":     {declineOne, dedupe.StateFailed, retryAll, store.StateRetryable, "requested it again"},
		"retry unknown":    {fixture.timeOut, dedupe.StateUnknown, retryAll, store.StateRetryable, "in flight"},
		"terminate failed": {declineOne, dedupe.StateFailed, terminateAll, store.StateTerminated, "requested it again"},
		"terminate queued": {stayQueued, dedupe.StateNotSeen, terminateAll, store.StateTerminated, "no record"},
		"resolve unknown":  {fixture.timeOut, dedupe.StateUnknown, skipSteps, store.StateCompleted, "every step"},
		"drop messages":    {fixture.leaveUnsent, dedupe.StateCompleted, drop, store.StateCompleted, "unsent"},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(t *testing.T, b fixture) {
				c.arrange(b, "a")
				c.arrange(b, "b")
				before := b.load("a")
				list := listOf(c.state, "b", "a", "b")
				plan := b.preview(list, c.dec)
				want := 1
				if name == "retry unknown" { // A second warning gives the time of the latest attempt.
					want = 2
				}
				if len(plan.Warnings) != want || !strings.Contains(plan.Warnings[0], c.warning) {
					t.Errorf("got warnings %q, want %d with the first containing %q", plan.Warnings, want, c.warning)
				}
				if b.load("a").Revision != before.Revision {
					t.Error("the preview modified a record")
				}
				wantBulk(t, b.apply(plan), "[b a] []")
				b.wantSkippedAll(list, c.dec)
				for _, id := range []string{"a", "b"} {
					b.wantAudited(id, c.dec.Action, c.want)
					if ran := deliver(t.Context(), b.Client, job(id), nil); ran != (c.want == store.StateRetryable) {
						t.Errorf("%s: in state %s, got handler ran = %t", id, c.want, ran)
					}
				}
			})
		})
	}
}

func (b fixture) wantSkippedAll(list triage.BulkKeyList, dec triage.Decision) {
	b.t.Helper()
	if again := b.apply(b.preview(list, dec)); len(again.Records) > 0 {
		b.t.Errorf("got %v, want every record to be skipped", ids(again.Records))
	}
}

func TestBulkSkipsRecordsThatNeedIndividualReview(t *testing.T) {
	paidByCheck := func(b fixture, id string) {
		b.decline(id)
		b.force(id, triage.ActionTerminate)
	}
	importAsTerminated := func(b fixture, id string) { importFailed(b.t.Context(), b.Client, job(id)) }
	skipStep := func(b fixture, id string) {
		b.attempt(job(id), dedupe.SameKey(time.Hour), failsInStep(dedupe.NotCommitted(errDown)))
		b.attempt(job(id), dedupe.SameKey(time.Hour), runsSteps())
	}
	corrupt := func(b fixture, id string) {
		b.decline(id)
		b.edit(id, func(rec *store.Record) { rec.Fingerprint = "" })
	}
	for name, c := range map[string]struct {
		arrange func(fixture, string)
		state   dedupe.State
		dec     triage.Decision
		why     string
	}{
		"terminated":         {paidByCheck, dedupe.StateFailed, retryAll, "is terminated, not failed"},
		"imported as failed": {importAsTerminated, dedupe.StateFailed, retryAll, "is terminated, not failed"},
		"failed":             {declineOne, dedupe.StateTerminated, retryAll, "is failed, not terminated"},
		"unknown":            {fixture.timeOut, dedupe.StateFailed, retryAll, "is unknown, not failed"},
		"misspelled":         {stayQueued, dedupe.StateFailed, terminateAll, "is not_seen, not failed"},
		"corrupt":            {corrupt, dedupe.StateFailed, retryAll, "corrupt or was written by a newer version"},
		"rejected success":   {skipStep, dedupe.StateUnknown, retryAll, "may have paid outside a step"},
		"retry completed":    {fixture.pay, dedupe.StateCompleted, retryAll, "never runs again"},
		"retry crashed":      {fixture.crash, dedupe.StateRetryable, retryAll, "is unknown, not retryable"},
		"terminate crashed":  {fixture.crash, dedupe.StateUnknown, terminateAll, "may have taken effect"},
		"terminate unknown":  {fixture.timeOut, dedupe.StateUnknown, terminateAll, "may have taken effect"},
		"terminate partial":  {fixture.leavePartial, dedupe.StateExhausted, terminateAll, "partially completed"},
		"terminate imported": {fixture.importAsDone, dedupe.StateCompleted, terminateAll, "imported as completed"},
		"terminate unsent":   {fixture.leaveUnsent, dedupe.StateCompleted, terminateAll, "operation is completed"},
		"steps left":         {fixture.timeOut, dedupe.StateUnknown, resolveAll, "steps left"},
		"unsent messages":    {fixture.leaveUnsent, dedupe.StateCompleted, resolveAll, "unsent messages"},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(_ *testing.T, b fixture) {
				c.arrange(b, "x")
				b.wantSkipped(listOf(c.state, "x"), c.dec, c.why)
			})
		})
	}
}

// After the retry, the record is again in the state that the list specifies. The list predates that attempt, however,
// so it must not authorize another retry.
func TestReapplyingKeyListSkipsOperationsAlreadyRetried(t *testing.T) {
	for state, run := range map[dedupe.State]func(fixture, string){
		dedupe.StateFailed: declineOne, dedupe.StateUnknown: fixture.timeOut,
	} {
		withFixture(t, func(t *testing.T, b fixture) {
			run(b, "x")
			list := listOf(state, "x")
			plan := b.preview(list, retryAll)
			result := b.apply(plan)
			run(b, "x")
			fresh := listOf(state, "x")

			b.wantSkipped(list, retryAll, "the list may be outdated")
			wantBulk(t, b.apply(plan), "[] [x: the record has changed since the preview]")
			if _, err := b.DecideBulk(t.Context(), result, triage.RateAndProgressOptions{}); !errors.Is(err,
				triage.ErrIncompleteDecision) {
				t.Errorf("%s: reusing a result as a plan: got %v, want %v", state, err, triage.ErrIncompleteDecision)
			}
			wantBulk(t, b.apply(b.preview(fresh, retryAll)), "[x] []")
		})
	}
}

func TestKeyListMustBeNewerThanRecordByMaxClockSkew(t *testing.T) {
	for name, c := range map[string]struct {
		arrange func(fixture, string)
		set     func(*store.Record, time.Time)
		why     string
	}{
		"decision":  {fixture.timeOut, func(r *store.Record, at time.Time) { r.DecidedAt = at }, "decided it"},
		"claim":     {fixture.timeOut, func(r *store.Record, at time.Time) { r.Lease.ClaimedAt = at }, "claimed"},
		"heartbeat": {fixture.timeOut, func(r *store.Record, at time.Time) { r.Lease.HeartbeatAt = at }, "running"},
		"lease":     {fixture.timeOut, func(r *store.Record, at time.Time) { r.Lease.LockedUntil = at }, "running"},
		"end":       {declineOne, func(r *store.Record, at time.Time) { r.EndedAt = at }, "running"},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(t *testing.T, b fixture) {
				c.arrange(b, "x")
				list := listOf(b.StateOf(b.load("x")), "x")
				boundary := list.AsOf.Add(-engine.FromClient(b.Dedupe).Rules().MaxClockSkew)
				b.edit("x", func(rec *store.Record) { c.set(rec, boundary) })
				b.wantSkipped(list, retryAll, c.why)
				b.edit("x", func(rec *store.Record) { c.set(rec, boundary.Add(-time.Millisecond)) })
				wantBulk(t, b.preview(list, retryAll), "[x] []")
			})
		})
	}
}

func TestBulkRejectsInvalidKeyListOrDecision(t *testing.T) {
	var list triage.BulkKeyList
	var dec triage.Decision
	for name, c := range map[string]struct {
		spoil func()
		want  error
	}{
		"no keys":         {func() { list.Keys = nil }, triage.ErrIncompleteDecision},
		"a malformed key": {func() { list.Keys = append(list.Keys, job("a\nb")) }, store.ErrMalformedKey},
		"no state":        {func() { list.State = "" }, triage.ErrIncompleteDecision},
		"invalid state":   {func() { list.State = "processing" }, triage.ErrIncompleteDecision},
		"no time":         {func() { list.AsOf = time.Time{} }, triage.ErrIncompleteDecision},
		"a future time":   {func() { list.AsOf = list.AsOf.Add(time.Second) }, triage.ErrIncompleteDecision},
		"one step":        {func() { dec.Step = "pay" }, triage.ErrIncompleteDecision},
		"verified":        {func() { dec.Verified = true }, triage.ErrIncompleteDecision},
		"a revision":      {func() { dec.Revision = "r" }, triage.ErrIncompleteDecision},
		"a result":        {func() { dec.Result = &dedupe.Result{} }, triage.ErrIncompleteDecision},
		"no name":         {func() { dec.By.Name = "" }, triage.ErrIncompleteDecision},
		"no reason":       {func() { dec.By.Reason = "" }, triage.ErrIncompleteDecision},
	} {
		withFixture(t, func(t *testing.T, b fixture) {
			b.decline("x")
			list, dec = listOf(dedupe.StateFailed, "x"), retryAll
			c.spoil()
			plan, planErr := b.PlanBulk(t.Context(), list, dec, triage.RateAndProgressOptions{})
			// Simulate a caller that ignores the error from PlanBulk.
			_, err := b.DecideBulk(t.Context(), plan, triage.RateAndProgressOptions{})
			if err := cmp.Or(planErr, err); !errors.Is(err, c.want) || b.load("x").State != store.StateFailed {
				t.Errorf("%s: got %v and state %s, want %v", name, err, b.load("x").State, c.want)
			}
		})
	}
}

func TestBulkSkipsARecordThatChangesOrExpiresAfterThePreview(t *testing.T) {
	withFixture(t, func(t *testing.T, b fixture) {
		b.decline("a", "b", "old")
		b.pay("paid")
		plan := b.preview(listOf(dedupe.StateFailed, "a", "b", "paid"), retryAll)
		b.force("a", triage.ActionTerminate)
		wantBulk(t, b.apply(plan),
			"[b] [paid: its state is completed, not failed a: the record has changed since the preview]")

		plan = b.preview(listOf(dedupe.StateFailed, "old"), retryAll)
		time.Sleep(2 * rules.DefaultWindow)
		if result := b.apply(plan); len(result.Skipped) != 1 || b.load("old").State != store.StateAbsent {
			t.Errorf("got %+v, want the expired record skipped", result)
		}
	})
}

func TestHandBuiltPlanCannotTerminateRecordsWithPossibleSideEffects(t *testing.T) {
	withFixture(t, func(t *testing.T, b fixture) {
		b.timeOut("a")
		b.leavePartial("b")
		plan := triage.BulkDecision{Decision: terminateAll, Records: []store.Record{b.load("a"), b.load("b")}}
		wantBulk(t, b.apply(plan), "[] [a: an attempt may have taken effect b: it is partially completed]")
		plan.Decision.Verified = true
		if _, err := b.DecideBulk(t.Context(), plan, triage.RateAndProgressOptions{}); !errors.Is(err,
			triage.ErrIncompleteDecision) {
			t.Errorf("got %v, want %v", err, triage.ErrIncompleteDecision)
		}
	})
}

func TestInterruptedBulkRunResumesWithSameKeyList(t *testing.T) {
	withFixture(t, func(t *testing.T, b fixture) {
		var all []string
		for i := range 200 {
			all = append(all, fmt.Sprint("refund-", i))
		}
		b.decline(all...)
		list, handled := listOf(dedupe.StateFailed, all...), 0
		ctx, cancel := context.WithTimeout(t.Context(), 2950*time.Millisecond)
		defer cancel()
		opts := triage.RateAndProgressOptions{PerSecond: 10, Progress: func() { handled++ }}
		result, err := b.DecideBulk(ctx, b.preview(list, retryAll), opts)
		if !errors.Is(err, context.DeadlineExceeded) || !slices.Equal(ids(result.Records), all[:30]) || handled != 30 {
			t.Fatalf("got %d records, %d progress calls, %v; want 30, 30, timeout", len(result.Records), handled, err)
		}
		if plan, err := b.PlanBulk(ctx, list, retryAll, opts); err == nil || len(plan.Records) > 0 {
			t.Errorf("an interrupted preview: got %d records and %v, want only an error", len(plan.Records), err)
		}

		b.decline(all[:10]...)
		rest := b.apply(b.preview(list, retryAll))
		if !slices.Equal(ids(rest.Records), all[30:]) || len(rest.Skipped) != 30 {
			t.Errorf("got %d decided and %d skipped, want 170 and 30", len(rest.Records), len(rest.Skipped))
		}
		for _, id := range all {
			b.wantAudited(id, triage.ActionAllowRetry, store.StateRetryable)
		}
	})
}
