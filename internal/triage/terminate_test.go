package triage_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store"
)

// Neither record looks as if it could pay. However, a lookup can allow a retry, and a handler can catch a stored
// decline and call a fallback provider.
func TestTerminateSaysToStopWorkersAfterADeclineOrBeforeALookup(t *testing.T) {
	t.Parallel()
	for name, bank := range map[string]error{"declined": dedupe.Permanent(errDown), "awaiting a lookup": errDown} {
		synctest.Test(t, func(t *testing.T) {
			p := newPayout(t, "payouts")
			p.deliver(lookupRecovery(), bank)
			time.Sleep(time.Hour)
			plan := must(p.client.PlanDecision(p.record(), triage.Decision{Action: triage.ActionTerminate}))
			if !strings.Contains(plan.Warning, triage.StopWorkersWarning) {
				t.Errorf("%s: got %q, want a warning to stop the workers", name, plan.Warning)
			}
		})
	}
}

// If a termination succeeds without Verified, the operator takes that to mean that it is safe to send a corrected
// request under a new key.
func TestTerminateNeedsVerifiedUnlessTheRecordRulesOutAnEffect(t *testing.T) {
	for name, c := range map[string]struct {
		arrange func(fixture, string)
		want    error
	}{
		"queued":              {stayQueued, nil},
		"failed":              {declineOne, nil},
		"exhausted":           {func(b fixture, id string) { b.exhaustJobs(id) }, nil},
		"unknown":             {fixture.timeOut, triage.ErrIncompleteDecision},
		"crashed":             {fixture.crash, triage.ErrIncompleteDecision},
		"partially completed": {fixture.leavePartial, triage.ErrIncompleteDecision},
		"imported":            {fixture.importAsDone, triage.ErrIncompleteDecision},
		"retryable in doubt": {func(b fixture, id string) {
			b.attempt(job(id), dedupe.SameKey(dedupe.Forever), failsInStep(errDown))
		}, triage.ErrIncompleteDecision},
		"retry allowed": {func(b fixture, id string) {
			b.timeOut(id)
			b.force(id, triage.ActionAllowRetry)
		}, triage.ErrIncompleteDecision},
	} {
		withFixture(t, func(t *testing.T, b fixture) {
			c.arrange(b, "x")
			time.Sleep(time.Hour)
			rec := b.load("x")
			dec := triage.Decision{Action: triage.ActionTerminate, By: ann, Revision: rec.Revision}
			plan := must(b.PlanDecision(rec, dec))
			_, err := b.Decide(t.Context(), rec, dec)
			if !errors.Is(err, c.want) || plan.NeedsVerified != (err != nil) {
				t.Fatalf("%s: got %v and NeedsVerified %t, want %v", name, err, plan.NeedsVerified, c.want)
			}
			if plan.NeedsVerified {
				dec.Verified = true
				must(b.Decide(t.Context(), rec, dec)) // The rejected decision did not change the revision.
			}
			after := b.load("x")
			ran := deliver(t.Context(), b.Client, rec.Key, nil)
			if ran || after.State != store.StateTerminated || after.Partial() != rec.Partial() {
				t.Errorf("%s: got %+v, want it terminated, completed steps kept, and the handler not run", name, after)
			}
		})
	}
}

// The operator's client may be configured with a shorter dedupe window than the workers use.
func TestTerminatedRecordOutlivesQueuedMessage(t *testing.T) {
	const day = 24 * time.Hour
	for window, want := range map[time.Duration]time.Duration{day: 29 * day, 90 * day: 90 * day} {
		withFixture(t, func(t *testing.T, b fixture) {
			b.Dedupe = must(dedupe.NewClient(b.store, dedupe.Config{Window: window}))
			plan := must(b.PlanDecision(b.load("x"), terminateAll))
			after := must(b.Decide(t.Context(), plan.Before, terminateAll))
			b.wantAudited("x", triage.ActionTerminate, store.StateTerminated)
			time.Sleep(want)
			if deliver(t.Context(), b.Client, job("x"), nil) || !after.ExpiresAt.Equal(plan.After.ExpiresAt) {
				t.Errorf("got expiry %v, previewed expiry %v; want them equal and the handler blocked for %v",
					after.ExpiresAt, plan.After.ExpiresAt, want)
			}
		})
	}
}

// A worker claims the key after the audit entry is written but before the termination is stored.
func TestTerminatingQueuedKeyConflictsWithConcurrentClaim(t *testing.T) {
	for want, claim := range map[store.State]func(fixture, string){
		store.StateInProgress: fixture.crash, store.StateCompleted: fixture.pay, store.StateUnknown: fixture.timeOut,
	} {
		withFixture(t, func(t *testing.T, b fixture) {
			b.AuditSink = sink(func(_ context.Context, e audit.Entry) error {
				if e.Outcome == triage.OutcomeIntended {
					claim(b, "x")
				}
				return nil
			})
			_, err := b.Decide(t.Context(), b.load("x"), terminateAll)
			if got := b.load("x").State; !errors.Is(err, store.ErrConflict) || got != want {
				t.Errorf("got %v and %s, want a conflict and %s", err, got, want)
			}
		})
	}
}

func TestTerminateWithoutRecordWarnsAndValidatesKey(t *testing.T) {
	withFixture(t, func(t *testing.T, b fixture) {
		b.pay("expired")
		time.Sleep(2 * rules.DefaultWindow)
		wantWarning(t, b.Client, b.load("expired"), triage.ActionTerminate, "has expired may have run")
		must(b.Decide(t.Context(), b.load("expired"), terminateAll))

		_, err := b.Decide(t.Context(), store.Record{Key: job("a\nb")}, terminateAll)
		if !errors.Is(err, store.ErrMalformedKey) {
			t.Errorf("got %v, want %v", err, store.ErrMalformedKey)
		}
	})
}

func TestWronglyImportedKeyMustBeTerminatedBeforeRetry(t *testing.T) {
	withFixture(t, func(t *testing.T, b fixture) {
		b.importAsDone("x")
		if _, err := b.PlanDecision(b.load("x"), retryAll); !errors.Is(err, dedupe.ErrNotAllowed) {
			t.Errorf("got %v, want %v", err, dedupe.ErrNotAllowed)
		}
		wantWarning(t, b.Client, b.load("x"), triage.ActionTerminate, "second effect")
		b.force("x", triage.ActionTerminate, triage.ActionAllowRetry)
		ran := deliver(t.Context(), b.Client, job("x"), nil)
		if !ran || b.load("x").Downstream.KeyEpoch <= rules.MaxLostKeyRotations {
			t.Errorf("got %+v, want the handler to run with downstream keys that no lost record used", b.load("x"))
		}
	})
}

func TestRetryOfTerminatedJobWarnsOfPossibleSideEffect(t *testing.T) {
	t.Parallel()
	d, rec := newClient(dedupe.Permanent(errDown))
	rec.State = store.StateTerminated
	rec.ReasonCode = store.ReasonJobMayHaveEffect
	wantWarning(t, d, rec, triage.ActionAllowRetry, "may have taken effect")
}
