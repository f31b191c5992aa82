package operator_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

func TestNoAnswerSkipsAStepOrGivesAnEmptyIDByAccident(t *testing.T) {
	t.Parallel()
	const finish, incomplete = operator.VerbFinishStep, "incomplete"
	for i, c := range []struct {
		dec  operator.Decision
		want string // the calls of the next delivery
	}{
		{operator.Decision{Verb: finish, ProviderID: "tr_9"}, "notify(tr_9)"},
		{operator.Decision{Verb: finish, NoProviderID: true}, "notify()"},
		{operator.Decision{Verb: finish}, incomplete},
		{operator.Decision{Verb: finish, ProviderID: "tr_9", NoProviderID: true}, incomplete},
		{operator.Decision{Verb: operator.VerbResolve}, incomplete},
		{operator.Decision{Verb: operator.VerbResolve, SkipSteps: true}, ""},
		{operator.Decision{Verb: operator.VerbAllowRetry}, "transfer(reserve_1) notify(transfer_1)"},
	} {
		d, _ := newDesk(nil)
		d.Ledger = must(dedupe.NewLedger(memory.New(), dedupe.Config{})) // The handler needs a second attempt.
		payout := consoletest.Payout{Ledger: d.Ledger, Key: consoletest.Key("p-1"), Recovery: dedupe.AtMostOnce()}
		payout.Deliver(t.Context(), errDown)
		rec := must(d.Ledger.Load(t.Context(), payout.Key))
		c.dec.By, c.dec.Revision = ann, rec.Revision
		_, err := d.Decide(t.Context(), rec, c.dec)
		got := payout.Deliver(t.Context(), nil)
		if errors.Is(err, operator.ErrIncomplete) {
			got, err = got+incomplete, nil
		}
		if got != c.want || err != nil {
			t.Errorf("case %d: got %q, %v, want %q", i, got, err, c.want)
		}
	}
}

// AtLeastOnce does not mark the first step, so its crash looks like that of a handler without steps.
func TestCompletingAnUnmarkedRerunCanSkipSteps(t *testing.T) {
	t.Parallel()
	d, rec := newDesk(errDown)
	rec.Mode = store.Rerun
	if !must(d.Plan(rec, operator.Decision{Verb: operator.VerbResolve})).NeedsSkipSteps {
		t.Error("got a plan without NeedsSkipSteps")
	}
}

func TestCompletingAHandlerOfStepsBeforeItsFirstMarkSkipsThem(t *testing.T) {
	t.Parallel()
	d, rec := newDesk(errDown)
	rec.Mode, rec.Handler, rec.Marks = store.RerunUnlessBegun, store.HandlerSteps, nil
	if !must(d.Plan(rec, operator.Decision{Verb: operator.VerbResolve})).NeedsSkipSteps {
		t.Error("got a plan without NeedsSkipSteps")
	}
}

// Vouching alone would keep the doubt, so the provider's refusal could never become a decline.
func TestAllowRetryAnswersARefusedStepBeforeItVouchesForAHandler(t *testing.T) {
	t.Parallel()
	d, rec := newDesk(errDown)
	rec.State, rec.Handler, rec.MayHaveEffect = store.StateRetryable, store.HandlerSteps, true
	rec.Reason = "steps_not_vouched_for: other words"
	rec.Marks = []store.Mark{{Step: "pay", At: rec.CreatedAt, State: store.StepInDoubt, Text: "the card is closed"}}
	after := must(d.Plan(rec, operator.Decision{Verb: operator.VerbAllowRetry})).After
	if got := after.Marks[0].State; got != store.StepDeclined || after.Handler != store.HandlerSteps {
		t.Errorf("got a step that is %v and the handler %q, want it declined and no vouching", got, after.Handler)
	}
}

// A new run of a completed operation repeats its steps, so no preview may say that the handler builds on them.
func TestNoPreviewCallsACompletedOperationHalfDone(t *testing.T) {
	t.Parallel()
	d, rec := newDesk(nil)
	rec.Marks = []store.Mark{{Step: "pay", At: rec.CreatedAt, State: store.StepFinished, Text: "re_1"}}
	rec.Outgoing = 1
	for _, verb := range []operator.Verb{operator.VerbAllowRetry, operator.VerbDismiss} {
		if got := must(d.Plan(rec, operator.Decision{Verb: verb})).Warning; strings.Contains(got, "half done") {
			t.Errorf("%s: got the warning %q", verb, got)
		}
	}
}
