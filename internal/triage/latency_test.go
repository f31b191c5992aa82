package triage_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/store"
)

// searchTime is the earliest time at which a search at the provider is conclusive: the start of fake time plus the
// lease, the one-hour maxLatency and the clock skew.
const searchTime = "2000-01-01T01:01:05Z"

func (b fixture) timeOutAtSlowBank(id string) {
	b.attempt(job(id), reconcile.Lookup(time.Hour, reconcile.Step("pay", findsNothing)), failsInStep(errDown))
}

func TestAdviceOffersRetryOnlyAfterSearchIsConclusive(t *testing.T) {
	t.Parallel()
	for status, c := range map[string]struct {
		change func(fixture)
		verbs  string
	}{
		"unknown, too early to search": {func(fixture) {}, "[resolve resolve terminate]"},
		"unknown, lease expired": {func(b fixture) {
			b.edit("a", func(rec *store.Record) { rec.State = store.StateInProgress })
		}, "[resolve resolve terminate]"},
		"terminated, may still pay": {func(b fixture) { b.force("a", triage.ActionTerminate) }, "[resolve resolve]"},
	} {
		withFixture(t, func(t *testing.T, b fixture) {
			b.timeOutAtSlowBank("a")
			time.Sleep(3 * time.Minute)
			c.change(b)
			rec := b.load("a")
			rec.Recovery.ReconcileGroup = "refunds"
			if got := b.StatusText(rec); got != status || b.Advise(rec).ConfigSnippet != "" {
				t.Errorf("got %q, %+v; want %q and no mention of a renamed queue", got, b.Advise(rec), status)
			}
			_, err := b.PlanDecision(rec, retryAll)
			if !errors.Is(err, dedupe.ErrNotAllowed) || !strings.Contains(err.Error(), searchTime) {
				t.Errorf("%s: got %v, want a refusal until %s", status, err, searchTime)
			}
			for _, want := range []string{c.verbs, "[resolve allow-retry terminate resolve]"} {
				verbs, text := fmt.Sprint(checkChoices(t, b.Client, rec)), fmt.Sprint(b.Advise(rec).Text)
				if verbs != want || !strings.Contains(text, searchTime) {
					t.Errorf("%s: got %s and %s, want %s and the earliest search time", status, verbs, text, want)
				}
				time.Sleep(time.Hour)
			}
		})
	}
}

func TestEarlyTerminationConfirmedLateLeavesOutcomeUnknown(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, b fixture) {
		b.timeOutAtSlowBank("a")
		rec := b.load("a")
		dec := triage.Decision{Action: triage.ActionTerminate, By: ann, Revision: rec.Revision, Verified: true}
		plan := must(b.PlanDecision(rec, dec))
		if !plan.NeedsVerified || !strings.Contains(plan.Warning, triage.MayStillPayWarning) {
			t.Errorf("got %+v, want a confirmation and a warning", plan)
		}
		time.Sleep(2 * time.Hour)
		if after := must(b.DecideAsPlanned(t.Context(), plan, dec)); !after.HasUnknownOutcome() {
			t.Errorf("got %+v, want the outcome to remain unknown", after)
		}
	})
}

func TestBulkRetrySkipsAKeyThatWasSearchedTooEarly(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, b fixture) {
		b.timeOutAtSlowBank("a")
		time.Sleep(2 * time.Hour)
		const tooEarly = "the list was made too early to show its last request; search again after " + searchTime
		for age, want := range map[time.Duration]string{
			time.Hour:   "[] [a: " + tooEarly + "]",
			time.Minute: "[a] []",
		} {
			list := triage.BulkKeyList{
				Keys: []dedupe.Key{job("a")}, State: dedupe.StateUnknown, AsOf: time.Now().Add(-age), Step: "pay",
			}
			wantBulk(t, must(b.PlanBulk(t.Context(), list, retryAll, triage.RateAndProgressOptions{})), want)
		}
	})
}

func TestRecoveryWithoutMaxLatencyWarnsOfARecentAttempt(t *testing.T) {
	t.Parallel()
	for _, recovery := range []dedupe.Recovery{dedupe.AtMostOnce(), dedupe.SameKey(time.Hour)} {
		withFixture(t, func(t *testing.T, b fixture) {
			b.exhaust(job("a"), recovery, failsInStep(errDown))
			time.Sleep(2 * time.Minute)
			rec := b.load("a")
			list := triage.BulkKeyList{
				Keys: []dedupe.Key{rec.Key}, State: dedupe.StateUnknown, AsOf: time.Now(), Step: "pay",
			}
			for _, text := range []any{
				b.Advise(rec).Text, must(b.PlanDecision(rec, retryAll)), must(b.PlanDecision(rec, terminateAll)),
				must(b.PlanBulk(t.Context(), list, retryAll, triage.RateAndProgressOptions{})).Warnings,
			} {
				if !strings.Contains(fmt.Sprint(text), "was active at 2000-01-01T00:00:0") {
					t.Errorf("got %v, want the time of the last attempt", text)
				}
			}
		})
	}
}

func TestImportDoesNotCountAnEarlyTerminationAsSettled(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, b fixture) {
		b.timeOutAtSlowBank("a")
		b.force("a", triage.ActionTerminate)
		plan := must(b.PlanImportAsTerminated(t.Context(), []dedupe.Key{job("a")}, triage.RateAndProgressOptions{}))
		if plan.Terminated != 0 || len(plan.Unresolved) != 1 {
			t.Errorf("got %+v, want the key to be unresolved", plan)
		}
	})
}

func TestEarlyPlanRevisionExpiresOnceSearchIsConclusive(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, b fixture) {
		b.timeOutAtSlowBank("a")
		rec := b.load("a")
		dec := triage.Decision{Action: triage.ActionTerminate, By: ann, Verified: true}
		dec.Revision = must(b.PlanDecision(rec, dec)).Revision
		must(b.PlanDecision(rec, dec))
		time.Sleep(2 * time.Hour)
		if _, err := b.Decide(t.Context(), rec, dec); !errors.Is(err, store.ErrConflict) {
			t.Errorf("got %v, want a conflict", err)
		}
	})
}
