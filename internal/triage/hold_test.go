package triage_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/store"
)

const lagWarning = "search may be lagging"

// hold returns the record after holding it for five minutes.
func (b fixture) hold(id string) store.Record {
	return must(engine.FromClient(b.Dedupe).ApplyEvent(b.t.Context(), b.load(id), rules.Hold{For: 5 * time.Minute}))
}

func TestHeldOutcomeNeedsNobodyUnlessItsReconcilerIsGone(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, b fixture) {
		b.timeOutAtSlowBank("a")
		time.Sleep(3 * time.Hour)
		rec := b.hold("a")
		rec.Recovery.ReconcileGroup = "refunds"
		advice := b.Advise(rec)
		if got := b.StatusText(rec); got != "unknown, held after an outage" || advice.Cause.NeedsAttention() {
			t.Errorf("got %q and cause %d, want a hold that needs no attention", got, advice.Cause)
		}
		text := fmt.Sprint(advice.Text)
		if !strings.Contains(text, "needs no operator") || !strings.Contains(text, lagWarning) ||
			strings.Contains(text, "Trust an empty search") {
			t.Errorf("got %s, want the hold's reason, and no trust in the search", text)
		}
		time.Sleep(2 * time.Hour)
		if advice = b.Advise(rec); !advice.Cause.NeedsAttention() {
			t.Errorf("got %+v for a hold that nobody renews, want it to need attention", advice)
		}
	})
}

func TestDecisionOnAHeldOutcomeWarnsOfTheLagAndSurvivesARenewal(t *testing.T) {
	t.Parallel()
	for action, want := range map[triage.Action]store.State{
		triage.ActionAllowRetry: store.StateRetryable, triage.ActionTerminate: store.StateTerminated,
	} {
		withFixture(t, func(t *testing.T, b fixture) {
			b.timeOutAtSlowBank("a")
			time.Sleep(3 * time.Hour)
			dec := triage.Decision{Action: action, By: ann, Verified: true}
			plan := must(b.PlanDecision(b.hold("a"), dec))
			if !strings.Contains(plan.Warning, lagWarning) {
				t.Errorf("%s: got the warning %q, want it to mention the lag", action, plan.Warning)
			}
			time.Sleep(time.Minute)
			dec.Revision = plan.Revision
			renewed := b.hold("a")
			b.hold("a")
			if got, err := b.Decide(t.Context(), renewed, dec); err != nil || got.State != want {
				t.Errorf("%s: got %s and error %v, want %s", action, got.State, err, want)
			}
		})
	}
}

func TestOutcomeWithABlindLookupNeedsAnOperatorWhoMustNotTrustTheSearch(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, b fixture) {
		b.timeOutAtSlowBank("a")
		time.Sleep(3 * time.Hour)
		dec := triage.Decision{Action: triage.ActionAllowRetry, By: ann}
		rec := b.hold("a")
		previewed := must(b.PlanDecision(rec, dec)).Revision
		missed := rules.Payment{Key: store.Key{Tenant: "another-tenant", Operation: "refund", ID: "b"}, Step: "pay"}
		rec = must(engine.FromClient(b.Dedupe).ApplyEvent(t.Context(), rec,
			rules.MarkMissed{Owner: rec.Lease.Owner, Missed: []rules.Payment{missed}}))

		advice := b.Advise(rec)
		for _, text := range []string{
			b.StatusText(rec), b.DescribeWait(rec), fmt.Sprint(advice.Text), must(b.PlanDecision(rec, dec)).Warning,
		} {
			if !strings.Contains(text, "misses payments") || strings.Contains(text, "Trust an empty search") ||
				strings.Contains(text, "will be resent") || strings.Contains(text, missed.Key.Tenant) {
				t.Errorf("got %q, want the cause, and no trust, resend or other key", text)
			}
		}
		dec.Revision = previewed
		if _, err := b.Decide(t.Context(), rec, dec); err == nil || !advice.IsUrgent() {
			t.Errorf("got %+v and the error %v, want urgent advice and an outdated preview", advice.Wait, err)
		}
	})
}
