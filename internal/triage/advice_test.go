package triage_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store"
)

func TestAdviceSuggestsOnlyAllowedActions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const resolutions = "[resolve allow-retry terminate]"
		past, soon := time.Now().Add(-2*time.Hour), time.Now().Add(time.Minute)
		declined, harmless := dedupe.Permanent(errDown), dedupe.NotCommitted(errDown)
		var d *triage.Client
		var r store.Record
		lookUp := func(times int) {
			r.Recovery.Mode, r.Recovery.HandlerKind = store.RerunUnlessStarted, store.HandlerCall
			r.Steps = []store.Step{{Name: r.Key.Operation, State: store.StepUnknown}}
			r.Reconcile.Until, r.Reconcile.Attempts = soon, times
		}
		for i, c := range []struct {
			outcome error
			change  func()
			cause   triage.WaitCause
			verbs   string
		}{
			{errDown, func() {}, triage.CauseUnknownOutcome, resolutions},
			{errDown, func() { lookUp(1) }, triage.CauseReconciling, resolutions},
			{errDown, func() { lookUp(3) }, triage.CauseUnknownOutcome, resolutions},
			{errDown, func() { r.State = store.StateInProgress }, triage.CauseRetrying, "[]"},
			{
				errDown, func() { r.State, r.Lease.ClaimedAt, r.Lease.LockedUntil = store.StateInProgress, past, past },
				triage.CauseLeaseExpired, resolutions,
			},
			{harmless, func() {}, triage.CauseExhausted, "[redrive allow-retry terminate]"},
			{harmless, func() { r.Role = store.RoleAccept }, triage.CauseExhausted, "[allow-retry terminate]"},
			{harmless, func() {
				r = must(d.PlanDecision(r, retryAll)).After
			}, triage.CauseExhausted, "[redrive terminate]"},
			{declined, func() {}, triage.CauseNone, "[allow-retry terminate]"},
			{declined, func() { r = must(d.PlanDecision(r, terminateAll)).After }, triage.CauseNone, "[allow-retry]"},
			{declined, func() { r.Role = store.RoleAccept }, triage.CauseNone, "[allow-retry terminate]"},
			{nil, func() {}, triage.CauseNone, "[]"},
			{nil, func() { r.Outbox.Count = 1 }, triage.CauseUnsent, "[resolve]"},
		} {
			d, r = newClient(c.outcome)
			c.change()
			advice := d.Advise(r)
			verbs := checkChoices(t, d, r)
			if advice.Cause != c.cause || fmt.Sprint(verbs) != c.verbs || len(advice.Text) == 0 {
				t.Errorf("case %d: got %+v, want %v and %v", i, advice, c.cause, c.verbs)
			}
		}
	})
}

// If the advice explained only how to drop unsent messages, an operator might drop some that could still be delivered.
func TestAdviceForUnsentMessagesSuggestsFixingDestination(t *testing.T) {
	t.Parallel()
	d, rec := newClient(nil)
	rec.Outbox.Count = 1
	if text := d.Advise(rec).Text; !strings.Contains(strings.Join(text, " "), "destination") {
		t.Errorf("got %q, want advice to fix the destination", text)
	}
}

func TestAdviceForUnsentMessagesNamesTheOnlyGroupThatSendsThem(t *testing.T) {
	t.Parallel()
	d, rec := newClient(nil)
	rec.Outbox.Count = 1
	rec.Recovery.ReconcileGroup = "sqs:mail"
	const want = "a reconciler of the group sqs:mail sends them"
	if text := d.Advise(rec).Text; !strings.Contains(strings.Join(text, " "), want) {
		t.Errorf("got %q, want %q", text, want)
	}
}

// This test applies every sequence of three events to a record, and checks the advice both immediately and five hours
// later.
func TestSuggestedActionsAreAlwaysAllowedAndUnique(t *testing.T) {
	basetest.SkipIfShort(t)
	withFixture(t, func(t *testing.T, b fixture) {
		events := possibleEvents(b)
		offered := map[triage.Action]bool{}
		for i := range len(events) * len(events) * len(events) {
			id := fmt.Sprint("history-", i)
			for range 3 {
				events[i%len(events)](id)
				i /= len(events)
			}
			for range 2 {
				for _, action := range checkChoices(t, b.Client, b.load(id)) {
					offered[action] = true
				}
				time.Sleep(5 * time.Hour)
			}
			b.store.Delete(job(id))
		}
		if len(offered) != 4 {
			t.Errorf("got only %v, want resolve, allow-retry, terminate and redrive", offered)
		}
	})
}

// possibleEvents returns a function for each event that can happen to a record. An event that the state machine rejects
// leaves the record unchanged.
func possibleEvents(b fixture) []func(id string) {
	b.AuditSink = sink(func(context.Context, audit.Entry) error { return nil })
	events := []func(string){b.importAsDone, b.pay}
	for _, recovery := range []dedupe.Recovery{dedupe.AtMostOnce(), dedupe.AtLeastOnce(), dedupe.SameKey(time.Hour)} {
		for _, h := range []handler{
			fails, failsInStep(errDown), failsInStep(dedupe.Permanent(errDown)),
			failsInStep(dedupe.Unavailable(errDown)), failsInStep(dedupe.NotCommitted(errDown), "hold"),
		} {
			events = append(events, func(id string) { b.attempt(job(id), recovery, h) })
		}
	}
	for _, action := range []triage.Action{triage.ActionResolve, triage.ActionAllowRetry, triage.ActionTerminate} {
		events = append(events, func(id string) {
			rec := b.load(id)
			dec := triage.Decision{Action: action, By: ann, Revision: rec.Revision, ProviderID: "id", Verified: true}
			if step, _ := rec.InterruptedStep(); action == triage.ActionResolve {
				dec.Step = step.Name
			}
			_, _ = b.Decide(b.t.Context(), rec, dec)
		})
	}
	return events
}

// checkChoices checks that each action suggested for rec is allowed, appears only once and matches its preview. It
// returns the suggested actions.
func checkChoices(t *testing.T, c *triage.Client, rec store.Record) (verbs []triage.Action) {
	t.Helper()
	advice := c.Advise(rec)
	stuck := advice.Cause.NeedsAttention() && rec.State != store.StateInProgress
	if len(advice.Text) == 0 || stuck && len(advice.Suggestions) == 0 {
		t.Fatalf("got %+v for %+v, want an explanation and, if the record is stuck, a suggested action", advice, rec)
	}
	offered := map[triage.Decision]bool{}
	for _, choice := range advice.Suggestions {
		decision := triage.Decision{Action: choice.Action, Step: choice.Step}
		plan, err := c.PlanDecision(rec, decision)
		allowed := err == nil && plan.Consequence == choice.Consequence && (plan.Warning != "" || !plan.CanPayAgain)
		if choice.Action == triage.ActionRedrive {
			allowed = rec.State == store.StateRetryable
		}
		if !allowed || offered[decision] {
			t.Fatalf("got %+v for %+v: %s is repeated, rejected (%v) or lacks a warning",
				advice, rec, choice.Action, err)
		}
		offered[decision] = true
		verbs = append(verbs, choice.Action)
	}
	return verbs
}

func TestOutageAdviceDoesNotRiskDuplicateSideEffects(t *testing.T) {
	t.Parallel()
	hold := store.Step{Name: "hold", State: store.StepCompleted}
	for name, c := range map[string]struct {
		change      func(*store.Record)
		says, verbs string
	}{
		"no effect": {func(*store.Record) {}, "Do nothing by hand", "[terminate redrive allow-retry]"},
		"partially completed": {
			func(r *store.Record) { r.Steps = []store.Step{hold} }, "Do nothing by hand",
			"[terminate redrive allow-retry]",
		},
		"in doubt": {
			func(r *store.Record) { r.UnknownEffect = store.UnknownEffectOpen }, "first stop its workers",
			"[resolve allow-retry terminate redrive]",
		},
		"running": {func(r *store.Record) { r.State = store.StateInProgress }, "Check again", "[]"},
	} {
		d, rec := newClient(dedupe.Unavailable(errDown))
		rec.Retry.UnavailableSince = rec.Retry.UnavailableSince.Add(-5 * time.Hour)
		rec.Lease.LockedUntil = time.Now().Add(time.Hour)
		c.change(&rec)
		advice := d.Advise(rec)
		verbs := checkChoices(t, d, rec)
		says := strings.Contains(strings.Join(advice.Text, " "), c.says)
		if advice.Cause != triage.CauseUnavailable || advice.CanBulkTerminate || !says || fmt.Sprint(verbs) != c.verbs {
			t.Errorf("%s: got %+v, want %q and %v", name, advice, c.says, c.verbs)
		}
	}
}

func TestAdviceTreatsCallHandlerAsASingleUnit(t *testing.T) {
	t.Parallel()
	for handler, isCall := range map[store.HandlerKind]bool{store.HandlerCall: true, store.HandlerSteps: false} {
		d, rec := newClient(errDown)
		rec.Recovery.HandlerKind = handler
		rec.Steps = []store.Step{{Name: rec.Key.Operation, State: store.StepUnknown, StartedAt: rec.Lease.ClaimedAt}}
		if first := d.Advise(rec).Suggestions[0]; first.Action != triage.ActionResolve || (first.Step == "") != isCall {
			t.Errorf("%v, unknown: got %+v first", handler, first)
		}
		step := triage.Decision{Action: triage.ActionResolve, Step: rec.Key.Operation, ProviderID: "re_91"}
		rec = must(d.PlanDecision(rec, step)).After
		text := fmt.Sprint(d.StatusText(rec), d.Advise(rec).Text)
		if strings.Contains(text, "partially completed") == isCall {
			t.Errorf("%v, resolved: got %s, want it partially completed: %t", handler, text, !isCall)
		}
	}
}

func TestRestoreWarningAppearsOnlyIfDecisionRisksDoublePayment(t *testing.T) {
	t.Parallel()
	d, rec := newClient(errDown)
	if text := fmt.Sprint(d.Advise(rec).Text); strings.Contains(text, triage.RestoredStoreWarning) {
		t.Errorf("got advice %s, want no warning about a restored store", text)
	}
	for action, want := range map[triage.Action]bool{
		triage.ActionResolve: false, triage.ActionAllowRetry: true, triage.ActionTerminate: true,
	} {
		got := must(d.PlanDecision(rec, triage.Decision{Action: action})).Warning
		if strings.Contains(got, triage.RestoredStoreWarning) != want {
			t.Errorf("%s: got %q, want a warning about a restored store: %t", action, got, want)
		}
	}
}

func TestReconcileGroupsMatterOnlyIfTheyDifferWithinAnOperation(t *testing.T) {
	t.Parallel()
	d, rec := newClient(errDown)
	rec.State, rec.Recovery.ReconcileGroup = store.StateRetryable, "the queue refunds"
	renamed := rec
	renamed.Recovery.ReconcileGroup = "the queue old-refunds"
	other := renamed
	other.Key.Operation = "other"
	if d.ReconcileGroupsMatter(rec, rec, other) || !d.ReconcileGroupsMatter(rec, renamed) {
		t.Error("want ReconcileGroupsMatter to be true only if records of the same operation have different groups")
	}
}

func TestAdviceWarnsThatFailedOrTerminatedWorkMayBePaidElsewhere(t *testing.T) {
	t.Parallel()
	d, failed := newClient(dedupe.Permanent(errDown))
	terminated := must(d.PlanDecision(failed, terminateAll)).After
	for want, rec := range map[string]store.Record{
		triage.NewOrderWarning: failed, "settled in another way": terminated,
	} {
		text := fmt.Sprint(d.Advise(rec).Text)
		if !strings.Contains(text, want) ||
			strings.Contains(text, "without taking effect") != (rec.State == failed.State) {
			t.Errorf("%s: got %s, want %q, with side effects ruled out only for a failed record", rec.State, text, want)
		}
	}
}

// An operator can modify a record after it is imported, so the advice must reflect the record's current contents.
func TestAdviceForImportedRecordReflectsItsContents(t *testing.T) {
	t.Parallel()
	d, _ := newClient(nil)
	imported := store.Record{State: store.StateCompleted, Imported: true}
	withResult, unsent := imported, imported
	withResult.Result = &store.Result{Body: []byte(`"re_1"`)}
	unsent.Outbox.Count = 1
	for name, c := range map[string]struct {
		rec       store.Record
		says, not string
	}{
		"imported":      {imported, "neither steps nor a result", "not sent"},
		"with a result": {withResult, "no steps", "nor a result"},
		"unsent":        {unsent, "not sent yet", "nor a result"},
	} {
		text := strings.Join(d.Advise(c.rec).Text, " ")
		if !strings.Contains(text, c.says) || strings.Contains(text, c.not) || !strings.Contains(text, "whatever its") {
			t.Errorf("%s: got %q, want %q and a note that any body matches, but not %q", name, text, c.says, c.not)
		}
	}
}

// An import drops the completed steps, so a retry would repeat them.
func TestRetryOfAnImportedTerminationRequiresThatNothingTookEffect(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, b fixture) {
		b.importAsDone("x")
		b.force("x", triage.ActionTerminate)
		condition := b.Advise(b.load("x")).Suggestions[0].Condition
		const want = "no part of it took effect"
		if !strings.Contains(condition, want) {
			t.Errorf("got the condition %q, want %q", condition, want)
		}
		plan := must(b.PlanDecision(b.load("x"), triage.Decision{Action: triage.ActionAllowRetry}))
		if !strings.Contains(plan.Warning, want) {
			t.Errorf("got the warning %q, want %q", plan.Warning, want)
		}
	})
}

// Every worker would refuse this retry, so the advice must not promise one or suggest a redrive.
func TestAdviceForRetryableRecordWhoseKeyHasExpired(t *testing.T) {
	withFixture(t, func(t *testing.T, b fixture) {
		b.attempt(job("late"), dedupe.SameKey(time.Hour), failsInStep(errDown))
		for _, wantTooLate := range []bool{false, true} {
			text := strings.Join(b.Advise(b.load("late")).Text, " ")
			if strings.Contains(text, "too late to repeat") != wantTooLate {
				t.Errorf("got %q, want it to say that it is too late: %t", text, wantTooLate)
			}
			time.Sleep(56 * time.Minute)
		}
	})
}

// A redrive's preview sends the operator to this advice, which must not just lead back to the redrive.
func TestAdviceSaysThatAnAllowedRetryGetsTheStoredDecline(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, b fixture) {
		b.attempt(job("x"), dedupe.SameKey(time.Hour), failsInStep(errDown))
		b.attempt(job("x"), dedupe.SameKey(time.Hour), failsInStep(dedupe.Permanent(errors.New("insufficient funds"))))
		b.force("x", triage.ActionAllowRetry)
		const want = "the next run gets that decline without asking the provider"
		if got := strings.Join(b.Advise(b.load("x")).Text, " "); !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}
