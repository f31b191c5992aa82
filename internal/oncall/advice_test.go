package oncall_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/oncall"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/store"
)

func TestAdviceOffersOnlyWhatTheRulesAllow(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const answers = "[resolve allow-retry fail]"
		past, soon := time.Now().Add(-2*time.Hour), time.Now().Add(time.Minute)
		declined, harmless := dedupe.Permanent(errDown), dedupe.NotCommitted(errDown)
		forget := operator.Decision{Verb: operator.VerbForget}
		var d *operator.Desk
		var r store.Record
		for i, c := range []struct {
			outcome error
			change  func()
			cause   oncall.Cause
			verbs   string
		}{
			{errDown, func() {}, oncall.CauseUnknown, answers},
			{errDown, func() { r.TakenUntil = soon }, oncall.CauseAsking, answers},
			{errDown, func() { r.TakenUntil, r.AttentionAt = soon, past }, oncall.CauseUnknown, answers},
			{errDown, func() { r.State = store.StateInProgress }, oncall.CauseRetrying, "[]"},
			{
				errDown, func() { r.State, r.ClaimedAt, r.LockedUntil = store.StateInProgress, past, past },
				oncall.CauseAbandoned, answers,
			},
			{harmless, func() {}, oncall.CauseExhausted, "[redrive allow-retry dismiss]"},
			{harmless, func() { r.Role = store.RoleAccept }, oncall.CauseExhausted, "[allow-retry dismiss]"},
			{harmless, func() { r = must(d.Plan(r, forget)).After }, oncall.CauseExhausted, "[redrive dismiss]"},
			{declined, func() {}, oncall.CauseNone, "[redrive allow-retry]"},
			{declined, func() { r.Role = store.RoleAccept }, oncall.CauseNone, "[allow-retry]"},
			{nil, func() {}, oncall.CauseNone, "[]"},
			{nil, func() { r.Outgoing = 1 }, oncall.CauseUnsent, "[dismiss]"},
		} {
			d, r = newDesk(c.outcome)
			c.change()
			advice := oncall.Desk{Desk: d}.Advise(r)
			var verbs []operator.Verb
			for _, choice := range advice.Choices {
				verbs = append(verbs, choice.Verb)
				plan, err := d.Plan(r, operator.Decision{Verb: choice.Verb})
				if choice.Verb != oncall.VerbRedrive && (err != nil || plan.Then != choice.Then) {
					t.Errorf("case %d, %s: got %q, %v, want %q", i, choice.Verb, plan.Then, err, choice.Then)
				}
			}
			if advice.Cause != c.cause || fmt.Sprint(verbs) != c.verbs || len(advice.Text) == 0 {
				t.Errorf("case %d: got %+v, want %v and %v", i, advice, c.cause, c.verbs)
			}
		}
	})
}

// A person who is offered only a dismissal may drop messages that would still have left.
func TestAdviceForUnsentMessagesSaysToMendTheirDestination(t *testing.T) {
	t.Parallel()
	d, rec := newDesk(nil)
	rec.Outgoing = 1
	if text := (oncall.Desk{Desk: d}).Advise(rec).Text; !strings.Contains(strings.Join(text, " "), "destination") {
		t.Errorf("got %q, want advice to mend the destination", text)
	}
}

// An HTTP request that had no effect never joins the attention list, so its record looks like a dismissed one.
func TestAdviceCallsOnlyADismissedRecordDismissed(t *testing.T) {
	t.Parallel()
	d, exhausted := newDesk(dedupe.NotCommitted(errDown))
	dismissed := must(d.Plan(exhausted, operator.Decision{Verb: operator.VerbDismiss})).After
	request := dismissed
	request.Role = store.RoleAccept
	for name, rec := range map[string]store.Record{"exhausted": exhausted, "dismissed": dismissed, "request": request} {
		text := oncall.Desk{Desk: d}.Advise(rec).Text
		if strings.HasPrefix(text[0], "It was dismissed") != (name == "dismissed") {
			t.Errorf("%s: got %q", name, text)
		}
	}
}

func TestAdviceOnARefusedOperationNeverInvitesASecondEffect(t *testing.T) {
	t.Parallel()
	hold := store.Mark{Step: "hold", State: store.StepFinished}
	for name, c := range map[string]struct {
		change      func(*store.Record)
		says, verbs string
	}{
		"no effect": {func(*store.Record) {}, "Do nothing by hand", "[fail redrive allow-retry dismiss]"},
		"half done": {
			func(r *store.Record) { r.Marks = []store.Mark{hold} }, "Do nothing by hand", "[fail redrive allow-retry]",
		},
		"in doubt": {
			func(r *store.Record) { r.MayHaveEffect = true }, "first stop its workers", "[resolve fail redrive]",
		},
		"running": {func(r *store.Record) { r.State = store.StateInProgress }, "Look again", "[]"},
	} {
		d, rec := newDesk(dedupe.Unavailable(errDown))
		rec.RefusedSince = rec.RefusedSince.Add(-5 * time.Hour)
		rec.LockedUntil = time.Now().Add(time.Hour)
		c.change(&rec)
		advice := oncall.Desk{Desk: d}.Advise(rec)
		var verbs []operator.Verb
		for _, choice := range advice.Choices {
			verbs = append(verbs, choice.Verb)
			_, err := d.Plan(rec, operator.Decision{Verb: choice.Verb})
			if err != nil && choice.Verb != oncall.VerbRedrive {
				t.Errorf("%s: %s is offered, but refused: %v", name, choice.Verb, err)
			}
		}
		says := strings.Contains(strings.Join(advice.Text, " "), c.says)
		if advice.Cause != oncall.CauseRefused || advice.InBulk || !says || fmt.Sprint(verbs) != c.verbs {
			t.Errorf("%s: got %+v, want %q and %v", name, advice, c.says, c.verbs)
		}
	}
}

func TestAdviceOnACallSaysWhichAnswerToGiveAndThenRaisesNoAlarm(t *testing.T) {
	t.Parallel()
	for handler, isCall := range map[store.HandlerKind]bool{store.HandlerCall: true, store.HandlerSteps: false} {
		d, rec := newDesk(errDown)
		desk := oncall.Desk{Desk: d}
		rec.Handler = handler
		rec.Marks = []store.Mark{{Step: rec.Key.Operation, State: store.StepInDoubt, At: rec.ClaimedAt}}
		if text := fmt.Sprint(desk.Advise(rec).Text); strings.Contains(text, "answer for the step") != isCall {
			t.Errorf("%v, unknown: got %s", handler, text)
		}
		rec = must(d.Plan(rec, operator.Decision{Verb: operator.VerbFinishStep, ProviderID: "re_91"})).After
		text := fmt.Sprint(desk.Status(rec), desk.Advise(rec).Text)
		for _, alarm := range []string{"half done", oncall.IfRestored} {
			if strings.Contains(text, alarm) == isCall {
				t.Errorf("%v, answered: got %s, want %q: %t", handler, text, alarm, !isCall)
			}
		}
	}
}

// The record forgets a paid run when a person reopens it.
func TestAdviceDeniesNoEffectOfAReopenedOperation(t *testing.T) {
	t.Parallel()
	d, r := newDesk(nil)
	r = must(d.Plan(r, operator.Decision{Verb: operator.VerbAllowRetry})).After
	r = must(d.Plan(r, operator.Decision{Verb: operator.VerbFail})).After
	if text := fmt.Sprint(oncall.Desk{Desk: d}.Advise(r).Text); !strings.Contains(text, "may have taken effect") {
		t.Errorf("got %s, want a warning about the earlier run", text)
	}
}

// A person can change an imported record, and can complete a forgotten one. The advice must follow the record.
func TestAdviceOnACompletedRecordWithoutARequestSaysWhatItHolds(t *testing.T) {
	t.Parallel()
	d, _ := newDesk(nil)
	imported := store.Record{State: store.StateCompleted, ImportedBy: "ann"}
	withResult, unsent := imported, imported
	withResult.Result = &store.Result{Body: []byte(`"re_1"`)}
	unsent.Outgoing = 1
	for name, c := range map[string]struct {
		rec       store.Record
		says, not string
	}{
		"imported":      {imported, "neither steps nor a result", "not sent"},
		"with a result": {withResult, "no steps", "nor a result"},
		"unsent":        {unsent, "not sent yet", "nor a result"},
		"forgotten":     {store.Record{State: store.StateCompleted, ReplyEpoch: 1}, "It took effect", "imported"},
	} {
		text := strings.Join(oncall.Desk{Desk: d}.Advise(c.rec).Text, " ")
		if !strings.Contains(text, c.says) || strings.Contains(text, c.not) || !strings.Contains(text, "whatever its") {
			t.Errorf("%s: got %q, want %q and that any body is a duplicate, without %q", name, text, c.says, c.not)
		}
	}
}
