package triage_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/store"
)

func (b fixture) lookUp(id string, result rules.Resolve) store.Record {
	eng := engine.FromClient(b.Dedupe)
	lease := must(engine.BeginReconcile(b.t.Context(), eng, b.load(id).Key, engine.ReconcileOptions{}))
	return must(lease.Resolve(b.t.Context(), result))
}

// holdDeclinedRetry returns a record whose retry was declined, and that waits an hour for the search.
func (b fixture) holdDeclinedRetry(id string) store.Record {
	b.timeOutAtSlowBank(id)
	time.Sleep(3 * time.Hour)
	b.lookUp(id, rules.Resolve{To: store.StateRetryable})
	b.attempt(job(id), reconcile.Lookup(time.Hour, reconcile.Step("pay", findsNothing)),
		failsInStep(dedupe.Permanent(errors.New("closed"))))
	time.Sleep(2 * time.Hour)
	hold := rules.Hold{ResendAt: time.Now().Add(time.Hour)}
	return must(engine.FromClient(b.Dedupe).ApplyEvent(b.t.Context(), b.load(id), hold))
}

func TestWaitOfADeclineShowsItsDeadlineAndPromisesNoResend(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, b fixture) {
		rec := b.holdDeclinedRetry("a")
		advice, deadline := b.Advise(rec), rec.Reconcile.Until.Format(time.RFC3339)
		history := triage.DescribeHistory(rec.History)
		for what, text := range map[string]string{
			"advice": fmt.Sprint(advice.Text), "summary": b.DescribeWait(rec), "history": history[len(history)-1].Text,
		} {
			text = strings.Replace(text, "nothing will be resent", "", 1)
			if !strings.Contains(text, deadline) || !strings.Contains(text, "decline") ||
				strings.Contains(text, "resen") {
				t.Errorf("%s: got %q, want a decline that stands at %s, and no resend", what, text, deadline)
			}
		}
		beforeLookup := rec
		beforeLookup.Reconcile = store.ReconcileLease{}
		if text := fmt.Sprint(b.Advise(beforeLookup).Text); strings.Contains(text, "until an operator") {
			t.Errorf("got %q, want a record that waits for its lookup", text)
		}
		got := b.StatusText(rec)
		if got != "unknown, confirming a decline" || advice.Cause.NeedsAttention() || !advice.NextAttemptAt.IsZero() {
			t.Errorf("got %q, cause %d and a resend at %v, want only a wait", got, advice.Cause, advice.NextAttemptAt)
		}
		plan := must(b.PlanDecision(rec, triage.Decision{Action: triage.ActionAllowRetry, By: ann}))
		if !strings.Contains(plan.Warning, "1h0m0s") {
			t.Errorf("got the warning %q, want it to say that an hour is skipped", plan.Warning)
		}
	})
}

func TestHistorySaysHowTheWaitOfADeclineEnded(t *testing.T) {
	t.Parallel()
	for want, found := range map[string]bool{"so its decline stood": false, "so an operator had to decide": true} {
		withFixture(t, func(t *testing.T, b fixture) {
			b.holdDeclinedRetry("a")
			rec := b.lookUp("a", rules.Resolve{To: store.StateRetryable, StepTookEffect: found})
			if history := triage.DescribeHistory(rec.History); !strings.HasSuffix(history[len(history)-1].Text, want) {
				t.Errorf("got %v, want it to end with %q", history, want)
			}
			if cause := b.Advise(rec).Cause; (cause == triage.CauseUnknownOutcome) != found {
				t.Errorf("got cause %d, want an unknown outcome: %v", cause, found)
			}
		})
	}
}

func TestDeclineAfterAnUnknownOutcomeUnderSameKeyLeadsWithLettingItStand(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, b fixture) {
		for _, err := range []error{errors.New("status 503"), dedupe.Permanent(errors.New("closed"))} {
			b.attempt(job("a"), dedupe.SameKey(24*time.Hour), failsInStep(err))
		}
		rec := b.load("a")
		advice := b.Advise(rec)
		for _, text := range []string{b.StatusText(rec), b.DescribeWait(rec), advice.Text[0]} {
			if !strings.Contains(text, "declined") || strings.Contains(text, "exhausted") {
				t.Errorf("got %q, want a decline", text)
			}
		}
		if first := advice.Suggestions[0]; first.Action != triage.ActionAllowRetry || !advice.NeedsOperator {
			t.Errorf("got %+v, want an operator who lets the decline stand", advice)
		}
	})
}
