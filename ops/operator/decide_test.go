package operator_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/decision"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/store"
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
		"unknown verb":  {func() { dec.Verb = "delete" }, dedupe.ErrRefused},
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
			_, unaudited := errors.AsType[*operator.UnauditedError](err)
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
	if _, err := d.Plan(doubtful, allow); !errors.Is(err, dedupe.ErrRefused) {
		t.Errorf("in doubt: got %v, want a refusal", err)
	}
	after, err := d.Decide(t.Context(), rec, allow)
	if err != nil || after.DownstreamKey("pay", 0) == rec.DownstreamKey("pay", 0) {
		t.Errorf("got %v and the key epoch %d, want a new key", err, after.KeyEpoch)
	}
}
