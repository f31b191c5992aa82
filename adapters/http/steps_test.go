package edge_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	edge "github.com/claimonce/claimonce/adapters/http"
	"github.com/claimonce/claimonce/adapters/http/client"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/edgetest"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

// A client that hears "no effect" after a finished step pays again, with a new key.

func TestHandlersResponseCannotDenyAFinishedStep(t *testing.T) {
	t.Parallel()
	for _, recovery := range ledgertest.ByMode {
		for status, want := range map[int]string{307: pending, 402: pending, 404: pending, 429: pending, 503: crashed} {
			r := newRig(t, memory.New()).under(recovery)
			r.Connect(r.Once(charge, say(status, "nothing was charged")))
			r.Want(want)
			if status < 500 {
				r.Connect(r.Once(say(status, "nothing was charged"))) // This attempt does not come to the step.
				r.Want(want)
			}
		}
	}
}

// afterAHold serves a function that finishes one step, and then returns res and err.
func (r *rig) afterAHold(res dedupe.Result, err error) {
	pay := func(ctx context.Context, op *dedupe.Operation, _ order) (dedupe.Result, error) {
		_, _ = dedupe.Step(ctx, op, "reserve", func(context.Context, string) (string, error) {
			r.Runs.Add(1)
			return "hold_1", nil
		})
		return res, err
	}
	r.Connect(edge.JSON(r.Edge, "pay", r.Recovery, 201, pay))
}

func TestFunctionsReturnCannotDenyAFinishedStep(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		status int
		err    error
		want   string
	}{
		{0, dedupe.Unavailable(errDown), crashed},
		{0, dedupe.NotCommitted(errDown), crashed},
		{0, dedupe.Permanent(errDown), pending},
		{0, edge.Fail(402, "declined", "No."), pending},
		{402, nil, pending},
		{429, nil, pending},
	} {
		for _, recovery := range ledgertest.ByMode {
			r := newRig(t, memory.New()).under(recovery)
			r.afterAHold(dedupe.Result{Status: c.status}, c.err)
			r.Want(c.want)
			r.Want(c.want)
			r.afterAHold(dedupe.Result{Status: 303}, nil)
			r.Want("303")
			r.WantRecord(store.StateCompleted, 1)
		}
	}
}

// wantClientInDoubt sends the request through our client, which must not return a response as the outcome.
func (r *rig) wantClientInDoubt() {
	r.T.Helper()
	req, _ := http.NewRequest(http.MethodPost, "http://shop.test/payments", strings.NewReader(payment))
	req.Header = http.Header{"Account": {r.Tenant}, "Idempotency-Key": {r.Key().ID}}
	resp, err := (&client.Transport{Base: r.Client.Transport}).RoundTrip(req)
	if !errors.Is(err, client.ErrUnknown) {
		_ = resp.Body.Close()
		r.T.Errorf("got %s, want ErrUnknown", resp.Status)
	}
}

func TestClientTakesNoHalfDoneOperationForAFailure(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, memory.New())
		r.Connect(r.Once(charge, edgetest.InStep("ship", dedupe.Permanent(errDown)), say(402, "")))
		r.wantClientInDoubt()
		r.decide(rules.Resolve{To: store.StateTerminated})
		r.Want("500 half_done replayed")
		r.wantClientInDoubt()
	})
}

func TestSwallowedDoubtIsNoSuccessIfTheStepMayRunAgain(t *testing.T) {
	t.Parallel()
	r := newRig(t, memory.New()).under(dedupe.SameKey(dedupe.Forever))
	r.Connect(r.Once(loseAnswer, say(200, receipt)))
	r.Want(crashed)
	r.Connect(r.Once(edgetest.InStep("charge", dedupe.Unavailable(errDown)), say(200, receipt)))
	r.Want(crashed)
	r.Connect(r.Once(edgetest.Decline, say(402, "")))
	r.Want(pending)
	r.Connect(r.Once(charge, say(200, receipt)))
	r.Want("200")
}

func TestRequestDoesNotWaitALeaseForTheWriteOfAStep(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, memory.New(), func(c *edge.Config) {
			ledgertest.Tuning(&c.Ledger).EdgeTimeout = 10 * time.Second
		})
		cut := func(http.ResponseWriter, *http.Request) { r.StoreDown.Store(true) }
		mend := func(http.ResponseWriter, *http.Request) { r.StoreDown.Store(false) }
		r.Connect(r.Once(charge, cut, edgetest.InStep("transfer", nil), mend))
		began := time.Now()
		if r.Want(crashed); time.Since(began) < 10*time.Second || time.Since(began) > 12*time.Second {
			t.Errorf("got the answer after %v, want it after the timeout of 10s", time.Since(began))
		}
	})
}

// The finder needs twice the time that the store gets.
func TestRetryAsksTheProviderOnceMaxLatencyHasPassed(t *testing.T) {
	t.Parallel()
	for _, found := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, memory.New(), func(c *edge.Config) {
				ledgertest.Tuning(&c.Ledger).EdgeTimeout, c.Ledger.Lease = 0, time.Minute
			})
			questions := 0
			find := func(ctx context.Context, _ reconcile.Question) (string, bool, error) {
				questions++
				time.Sleep(20 * time.Second)
				r.Want(pending) // Another retry must not ask meanwhile.
				return "ch_1", found, ctx.Err()
			}
			r.under(reconcile.LookUp(time.Hour, reconcile.Step("charge", find))).Connect(r.Once(loseAnswer))
			r.Want(pending)
			time.Sleep(time.Hour + time.Minute)
			if r.Want(pending); questions != 0 {
				t.Errorf("got %d questions too early, want none", questions)
			}

			time.Sleep(6 * time.Second)
			step := charge
			if found {
				step = loseAnswer // It must not run again.
			}
			r.Connect(r.Once(step, say(201, receipt)))
			r.Want("201")
			if r.WantRecord(store.StateCompleted, 2); questions != 1 {
				t.Errorf("got %d questions, want one", questions)
			}
		})
	}
}

type labelled struct{ Card string }

func (l labelled) Labels() map[string]string { return map[string]string{"card": l.Card} }

func TestLabelsComeFromTheBodysType(t *testing.T) {
	t.Parallel()
	r := newRig(t, memory.New())
	pay := func(context.Context, *dedupe.Operation, labelled) (int, error) { return 0, dedupe.Unknown(errDown) }
	r.Connect(edge.JSON(r.Edge, "pay", r.Recovery, 201, pay))
	r.Want(pending)
	if got := r.WantRecord(store.StateUnknown, 0).Labels; got["card"] != "visa" {
		t.Errorf("got the labels %v, want the card", got)
	}
}

func TestLongLabelRefusesNoRequest(t *testing.T) {
	t.Parallel()
	r := newRig(t, memory.New())
	pay := func(context.Context, *dedupe.Operation, labelled) (int, error) { return 0, dedupe.Unknown(errDown) }
	r.Connect(edge.JSON(r.Edge, "pay", r.Recovery, 201, pay))
	r.Want(pending, body(fmt.Sprintf(`{"card":%q}`, kib(1))))
	if got := r.WantRecord(store.StateUnknown, 0).Labels; got["card…"] == "" {
		t.Errorf("got the labels %v, want the start of the card", got)
	}
}

func TestEachRouteHasItsOwnRecovery(t *testing.T) {
	t.Parallel()
	r := newRig(t, memory.New())
	again := r.Edge.Once("mail", dedupe.AtLeastOnce(), say(500, ""))
	once := r.Edge.Once("pay", dedupe.AtMostOnce(), say(500, ""))
	r.Connect(again)
	r.Want("500 retry")
	r.Connect(once)
	r.Want("500")
	r.Want(pending)

	defer func() {
		if got := fmt.Sprint(recover()); !strings.Contains(got, "Recovery is required") {
			t.Errorf("got %s, want a panic that asks for a recovery", got)
		}
	}()
	r.Edge.Once("pay", dedupe.Recovery{}, say(200, ""))
}
