package triage_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/store"
)

func TestAdviceSuggestsNewKeyOnlyIfOperationHadNoEffect(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, b fixture) {
		b.attempt(job("caught"), dedupe.AtMostOnce(), dedupetest.HandlerSucceedingDespiteDecline)
		b.attempt(job("held"), dedupe.AtMostOnce(), func(ctx context.Context, op *dedupe.Operation) (string, error) {
			_, _ = failsInStep(dedupe.Permanent(errDown), "reserve")(ctx, op)
			return "unpaid", nil
		})
		b.decline("resolved")
		b.force("resolved", triage.ActionResolve)
		for id, unpaid := range map[string]bool{"caught": true, "held": false, "resolved": false} {
			rec := b.load(id)
			text := strings.Join(b.Advise(rec).Text, " ")
			if !strings.Contains(text, "declined the step “pay”") || strings.Contains(text, "took effect") {
				t.Errorf("%s: got %q, want it to mention the decline and not claim a side effect", id, text)
			}
			state := b.StateOf(rec)
			if strings.Contains(text, "send it again") != unpaid || (state == dedupe.StateDeclined) != unpaid {
				t.Errorf("%s: got state %s and %q; want declined with advice to resend = %v", id, state, text, unpaid)
			}
		}
	})
}

func TestListStateFilterMatchesDisplayedState(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, b fixture) {
		b.crash("crashed")
		b.timeOut("blocked")
		b.attempt(job("retried"), dedupe.SameKey(24*time.Hour), failsInStep(errDown))
		b.timeOut("allowed")
		b.force("allowed", triage.ActionAllowRetry)
		b.attempt(job("waiting"), dedupe.AtLeastOnce(), fails)
		b.exhaustJobs("exhausted")
		b.pay("paid")
		b.attempt(job("caught"), dedupe.AtMostOnce(), dedupetest.HandlerSucceedingDespiteDecline)
		b.pay("sent")
		b.edit("sent", func(rec *store.Record) { rec.Role = store.RoleProduce })
		b.decline("failed", "terminated")
		b.force("terminated", triage.ActionTerminate)
		b.leavePartial("partial")
		b.force("partial", triage.ActionTerminate)
		for id, lease := range map[string]time.Duration{"running": time.Hour, "dead job": 0} {
			b.attempt(job(id), dedupe.AtLeastOnce(), fails)
			b.edit(id, func(rec *store.Record) {
				rec.State = store.StateInProgress
				rec.Lease.LockedUntil = time.Now().Add(lease)
			})
		}
		time.Sleep(10 * time.Minute)
		want := map[dedupe.State][]string{
			dedupe.StateUnknown: {"blocked", "crashed", "retried"}, dedupe.StateInProgress: {"running"},
			dedupe.StateRetryable: {"allowed", "dead job", "waiting"}, dedupe.StateExhausted: {"exhausted"},
			dedupe.StateCompleted: {"paid"}, dedupe.StateDeclined: {"caught"}, dedupe.StateEnqueued: {"sent"},
			dedupe.StateFailed: {"failed"}, dedupe.StateTerminated: {"terminated"}, dedupe.StatePartial: {"partial"},
		}
		for _, state := range triage.ListableStates() {
			found, _, err := b.List(t.Context(), triage.RecordFilter{State: state})
			if got := slices.Sorted(slices.Values(ids(found))); err != nil || !slices.Equal(got, want[state]) {
				t.Errorf("%s: got %q and %v, want %q", state, got, err, want[state])
			}
			for _, rec := range found {
				status, _ := dedupe.StatusOf[any](t.Context(), b.Dedupe, rec.Key)
				text := b.StatusText(rec)
				if status.State != state || !strings.HasPrefix(text, triage.StateName(state)) {
					t.Errorf("%s: got state %s and text %q, want %s", rec.Key.ID, status.State, text, state)
				}
			}
		}
		if _, _, err := b.List(t.Context(), triage.RecordFilter{State: dedupe.StateNotSeen}); err == nil {
			t.Error("listing not_seen: got no error")
		}
		const retried = "The operation will run again when its message arrives, so don't do the work by hand."
		if text := b.Advise(b.load("retried")).Text; !slices.Contains(text, retried) {
			t.Errorf("got advice %q, want it to say that the operation will be retried", text)
		}
	})
}
