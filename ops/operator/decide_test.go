package operator_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/decision"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

func TestTheEntryPrecedesTheDecision(t *testing.T) {
	t.Parallel()
	d, rec := newDesk(errDown)
	var got []string
	d.Trail = sink(func(ctx context.Context, e audit.Entry) error {
		got = append(got, fmt.Sprint(e.Operator, " ", e.Outcome, " ", must(d.Ledger.Load(ctx, key)).State))
		if strings.Contains(fmt.Sprint(e), key.ID) {
			t.Errorf("got %v, want no raw key", e)
		}
		return nil
	})
	must(d.Decide(t.Context(), rec, operator.Decision{Verb: operator.VerbResolve, By: ann, Revision: rec.Revision}))
	if want := []string{"ann intended unknown", "ann applied completed"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestEachSafeguardStopsASecondPayment(t *testing.T) {
	t.Parallel()
	var d *operator.Desk
	var dec operator.Decision
	for name, c := range map[string]struct {
		spoil func()
		want  error
	}{
		"nothing":       {func() {}, nil},
		"no trail":      {func() { d.Trail = nil }, decision.ErrNoTrail},
		"broken trail":  {func() { d.Trail = sink(brokenSink) }, errDown},
		"no name":       {func() { dec.By.Name = " " }, operator.ErrIncomplete},
		"no reason":     {func() { dec.By.Reason = " " }, operator.ErrIncomplete},
		"no revision":   {func() { dec.Revision = "" }, operator.ErrIncomplete},
		"old revision":  {func() { dec.Revision = "old" }, store.ErrConflict},
		"no resend":     {func() { dec.Resend = " " }, operator.ErrIncomplete},
		"not confirmed": {func() { dec.SecondEffect = false }, operator.ErrIncomplete},
		"unknown verb":  {func() { dec.Verb = "delete" }, dedupe.ErrNotAllowed},
	} {
		var rec store.Record
		d, rec = newDesk(nil)
		dec = operator.Decision{
			Verb: operator.VerbAllowRetry, By: ann, Revision: rec.Revision, Resend: "the shop", SecondEffect: true,
		}
		c.spoil()
		if _, err := d.Decide(t.Context(), rec, dec); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
		if c.want != nil {
			wantState(t, d, store.StateCompleted)
		}
	}
}

func TestACompletedOperationIsForgottenOnlyWithConsentToASecondEffect(t *testing.T) {
	t.Parallel()
	d, rec := newDesk(nil)
	forget := operator.Decision{Verb: operator.VerbForget, By: ann, Revision: rec.Revision, Resend: "nobody"}
	if _, err := d.Decide(t.Context(), rec, forget); !errors.Is(err, operator.ErrIncomplete) {
		t.Fatalf("got %v, want %v", err, operator.ErrIncomplete)
	}
	wantState(t, d, store.StateCompleted)
	forget.SecondEffect = true
	must(d.Decide(t.Context(), rec, forget))
	wantState(t, d, store.StateRetryable)
}

func TestAnOutcomeEntryIsRetriedAndThenReturned(t *testing.T) {
	t.Parallel()
	for failures, lost := range map[int]bool{3: false, 1000: true} {
		synctest.Test(t, func(t *testing.T) {
			d, rec := newDesk(errDown)
			ctx, leave := context.WithCancel(t.Context())
			defer leave()
			d.Trail = sink(func(ctx context.Context, e audit.Entry) error {
				if e.Outcome == decision.OutcomeIntended || failures == 0 {
					return ctx.Err()
				}
				leave()
				failures--
				return errDown
			})
			_, err := d.Decide(ctx, rec, operator.Decision{Verb: operator.VerbFail, By: ann, Revision: rec.Revision})
			_, unaudited := errors.AsType[*audit.UnauditedError](err)
			if unaudited != lost || err != nil && !strings.Contains(err.Error(), `"to":"failed"`) {
				t.Errorf("got %v, want an error with the entry: %t", err, lost)
			}
			wantState(t, d, store.StateFailed)
		})
	}
}

func TestEveryDecisionThatAllowsARunCanPayAgain(t *testing.T) {
	t.Parallel()
	for i, c := range []struct {
		outcome error
		doubt   bool
		want    string
	}{
		{nil, false, "[allow-retry forget]"},
		{errDown, false, "[allow-retry fail]"},
		{dedupe.Permanent(errDown), false, "[allow-retry forget]"},
		{dedupe.NotCommitted(errDown), false, "[allow-retry forget]"}, // Both give the provider new keys.
		{dedupe.NotCommitted(errDown), true, "[fail dismiss]"},        // A record in doubt refuses forget.
	} {
		d, rec := newDesk(c.outcome)
		rec.MayHaveEffect = c.doubt
		var got []operator.Verb
		for _, verb := range []operator.Verb{"resolve", "allow-retry", "fail", "forget", "dismiss"} {
			if plan, _ := d.Plan(rec, operator.Decision{Verb: verb}); plan.CanPayAgain {
				got = append(got, verb)
			}
		}
		if fmt.Sprint(got) != c.want {
			t.Errorf("case %d, %s: got %v, want %s", i, rec.State, got, c.want)
		}
	}
}

// To fail an operation and then allow a retry gives up the provider's protection against a second effect.
func TestEachStepTowardsASecondEffectWarns(t *testing.T) {
	t.Parallel()
	desk, rec := newDesk(errDown)
	wantWarning(t, desk, rec, operator.VerbAllowRetry, "First check at the provider")
	wantWarning(t, desk, rec, operator.VerbAllowRetry, "in flight")
	wantWarning(t, desk, rec, operator.VerbFail, "in flight")
	fail := operator.Decision{Verb: operator.VerbFail, By: ann, Revision: rec.Revision}
	rec = must(desk.Decide(t.Context(), rec, fail))
	wantWarning(t, desk, rec, operator.VerbAllowRetry, "new provider keys")
	wantWarning(t, desk, rec, operator.VerbForget, "new provider keys")
}

func TestAResultCanFollowItsResolution(t *testing.T) {
	t.Parallel()
	desk, rec := newDesk(errDown)
	wantWarning(t, desk, rec, operator.VerbResolve, "no result")
	for _, res := range []*dedupe.Result{nil, {ContentType: "application/json", Body: []byte(`"re_91"`)}} {
		resolve := operator.Decision{Verb: operator.VerbResolve, By: ann, Revision: rec.Revision, Result: res}
		rec = must(desk.Decide(t.Context(), rec, resolve))
		got := must(dedupe.Do(t.Context(), desk.Ledger, key, []byte(`{}`), dedupe.AtMostOnce(),
			func(context.Context, *dedupe.Operation) (string, error) { return "paid twice", nil }))
		if !got.Replayed || got.Omitted != (res == nil) || res != nil && got.Value != "re_91" {
			t.Errorf("with the result %v, a duplicate got %+v", res, got)
		}
	}
}

func wantWarning(t *testing.T, desk *operator.Desk, rec store.Record, verb operator.Verb, want string) {
	t.Helper()
	if got := must(desk.Plan(rec, operator.Decision{Verb: verb})).Warning; !strings.Contains(got, want) {
		t.Errorf("%s when %s: got the warning %q, want %q", verb, rec.State, got, want)
	}
}

func TestAllowRetryGivesNewKeysOnlyIfNoAttemptHadAnEffect(t *testing.T) {
	t.Parallel()
	d, rec := newDesk(dedupe.NotCommitted(errDown))
	allow := operator.Decision{Verb: operator.VerbAllowRetry, By: ann, Revision: rec.Revision, Resend: "ann"}
	doubtful := rec
	doubtful.MayHaveEffect = true
	if _, err := d.Plan(doubtful, allow); !errors.Is(err, dedupe.ErrNotAllowed) {
		t.Errorf("in doubt: got %v, want a refusal", err)
	}
	after, err := d.Decide(t.Context(), rec, allow)
	if err != nil || after.DownstreamKey("pay", 0) == rec.DownstreamKey("pay", 0) {
		t.Errorf("got %v and the key epoch %d, want a new key", err, after.KeyEpoch)
	}
}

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

// The first effect stands, but its messages go with its result. Taking the retry back does not restore them.
func TestEachDecisionThatDropsUnsentMessagesSaysSo(t *testing.T) {
	t.Parallel()
	d, rec := newDesk(nil)
	rec.Outgoing = 2
	for _, verb := range []operator.Verb{operator.VerbAllowRetry, operator.VerbForget, operator.VerbDismiss} {
		wantWarning(t, d, rec, verb, "drops its unsent messages (2)")
	}
	wantWarning(t, d, rec, operator.VerbForget, "second effect")
}

// The corrected request may be on its way. After a resolve it is acked without a run, and leaves no dead letter.
func TestEndingAForgottenOperationWarnsThatTheCorrectedRequestNeverRuns(t *testing.T) {
	t.Parallel()
	d, rec := newDesk(nil)
	forgotten := must(d.Plan(rec, operator.Decision{Verb: operator.VerbForget})).After
	retried := must(d.Plan(rec, operator.Decision{Verb: operator.VerbAllowRetry})).After
	for _, verb := range []operator.Verb{operator.VerbResolve, operator.VerbFail} {
		wantWarning(t, d, forgotten, verb, "even a corrected one")
		if got := must(d.Plan(retried, operator.Decision{Verb: verb})).Warning; strings.Contains(got, "corrected") {
			t.Errorf("%s with a known request: got the warning %q", verb, got)
		}
	}
}

// A fail that takes back a second effect hides the first one. No flag then guards the retry, so the preview must.
func TestRetryOfAReopenedFailureWarnsOfTheEarlierRun(t *testing.T) {
	t.Parallel()
	d, _ := newDesk(nil)
	insist(t.Context(), d, key, operator.VerbForget, operator.VerbFail)
	for _, verb := range []operator.Verb{operator.VerbAllowRetry, operator.VerbForget} {
		wantWarning(t, d, must(d.Ledger.Load(t.Context(), key)), verb, "earlier run may have taken effect")
	}
}

// Whoever takes a second effect back must restore the completion. A failure would invite the next retry.
func TestFailOfAReopenedOperationAdvisesResolve(t *testing.T) {
	t.Parallel()
	d, rec := newDesk(nil)
	reopened := must(d.Plan(rec, operator.Decision{Verb: operator.VerbAllowRetry})).After
	wantWarning(t, d, reopened, operator.VerbFail, "no further effect is owed, use resolve")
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

func TestDecisionSurvivesOnlyRetriesThatSayNothingNew(t *testing.T) {
	t.Parallel()
	refused, timedOut := dedupe.Unavailable(errDown), dedupe.Unavailable(context.DeadlineExceeded)
	for name, c := range map[string]struct {
		before, after []error // what the steps return, before and after the person has looked
		want          error
	}{
		"another refusal":           {[]error{refused}, []error{refused}, nil},
		"half done, and refused":    {[]error{nil, refused}, []error{nil, refused}, nil},
		"a step has finished":       {[]error{refused}, []error{nil, refused}, store.ErrConflict},
		"a success":                 {[]error{refused}, []error{nil}, store.ErrConflict},
		"a first doubt":             {[]error{refused}, []error{timedOut}, store.ErrConflict},
		"a doubt after the inquiry": {[]error{timedOut}, []error{timedOut}, store.ErrConflict},
	} {
		d := &operator.Desk{Ledger: must(dedupe.NewLedger(memory.New(), dedupe.Config{})), Trail: &audit.Memory{}}
		attemptSteps(t, d, c.before)
		seen := must(d.Ledger.Load(t.Context(), key))
		attemptSteps(t, d, c.after)
		fail := operator.Decision{Verb: operator.VerbFail, By: ann, Revision: seen.Revision}
		if _, err := d.Decide(t.Context(), seen, fail); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}

// attemptSteps runs an attempt with one step for each outcome.
func attemptSteps(t *testing.T, d *operator.Desk, outcomes []error) {
	t.Helper()
	_, _ = dedupe.Do(t.Context(), d.Ledger, key, []byte(`{}`), dedupe.SameKey(24*time.Hour),
		func(ctx context.Context, op *dedupe.Operation) (id string, err error) {
			for i, outcome := range outcomes {
				id, err = dedupe.Step(ctx, op, []string{"hold", "pay"}[i],
					func(context.Context, string) (string, error) { return "id", outcome })
			}
			return id, err
		})
}
