package edge_test

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"

	edge "github.com/claimonce/claimonce/adapters/http"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/edgetest"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

// These tests say which answers end a webhook's event. Its sender repeats it until it gets a 2xx.

// newWebhookRig takes the rig's usual request for an event.
func newWebhookRig(t *testing.T, recovery dedupe.Recovery) *rig {
	t.Helper()
	id := func(r *http.Request, _ []byte) (string, error) { return r.Header.Get("Idempotency-Key"), nil }
	verify := func(*http.Request, []byte) error { return nil }
	return newRig(t, memory.New(), func(c *edge.Config) {
		c.Webhook = &edge.WebhookConfig{Verify: verify, Key: edge.KeyFunc(id), CreatedAt: justNow}
	}).under(recovery)
}

// returning serves a typed function that returns a result with the status, and err.
func (r *rig) returning(status int, err error) {
	handle := func(context.Context, *dedupe.Operation, order) (dedupe.Result, error) {
		r.Runs.Add(1)
		return dedupe.Result{Status: status}, err
	}
	r.Connect(edge.JSON(r.Edge, "pay", r.Recovery, 201, handle))
}

func TestRefusedWebhookRunsWhenItIsSentAgain(t *testing.T) {
	t.Parallel()
	for _, recovery := range []dedupe.Recovery{dedupe.AtLeastOnce(), ledgertest.Marked()} {
		for _, status := range []int{400, 402, 404, 409, 410, 422} {
			r := newWebhookRig(t, recovery)
			r.Connect(r.Once(say(status, "no such order")))
			r.Want(strconv.Itoa(status))
			if !strings.Contains(r.Log.String(), "status="+strconv.Itoa(status)) {
				t.Errorf("got the log %q, want the refusal with %d", &r.Log, status)
			}
			r.Connect(r.Once(say(204, "")))
			r.Want("204")
			r.Want("204 replayed")
			r.WantRecord(store.StateCompleted, 2)
		}
	}
}

// Many handlers answer 400 to any error, also after their effect.
func TestWebhookWithoutStepsRunsAtMostOnceAlthoughItIsRefused(t *testing.T) {
	t.Parallel()
	for _, status := range []int{400, 402, 409, 410, 422} {
		r := newWebhookRig(t, dedupe.AtMostOnce())
		r.Connect(r.Once(say(status, "the mail could not be sent")))
		r.Want(pending)
		r.Want(pending)
		r.WantRecord(store.StateUnknown, 1)
	}
}

// An event may come before its order. The handler then refuses it before it has called its step.
func TestWebhookUnderAtMostOnceCanAskForALaterDelivery(t *testing.T) {
	t.Parallel()
	r := newWebhookRig(t, dedupe.AtMostOnce())
	r.Connect(r.Once(say(http.StatusTooEarly, "the order is not here yet")))
	r.Want("425")
	r.Connect(r.Once(say(http.StatusCreated, "done")))
	r.Want("201")
}

func TestWebhookThatAFunctionRefusesRunsWhenItIsSentAgain(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		status int
		err    error
		want   string
	}{
		{0, edge.Fail(409, "no_order", "The order is not here yet."), "409 no_order"},
		{409, nil, "409"},
		{503, nil, "503 retry"},
	} {
		r := newWebhookRig(t, dedupe.AtLeastOnce())
		r.returning(c.status, c.err)
		r.Want(c.want)
		r.returning(0, nil)
		r.Want("201")
		r.WantRecord(store.StateCompleted, 2)
	}
}

func TestWebhookThatNoLongerFitsItsTypeRunsOnceItFitsAgain(t *testing.T) {
	t.Parallel()
	r := newWebhookRig(t, dedupe.AtLeastOnce())
	r.returning(409, nil)
	r.Want("409")
	stricter := func(context.Context, *dedupe.Operation, struct{ Cents string }) (int, error) { panic("ran") }
	r.Connect(edge.JSON(r.Edge, "pay", r.Recovery, 201, stricter))
	r.Want("400 body_malformed")
	r.returning(0, nil)
	r.Want("201")
}

func TestPermanentErrorEndsAWebhook(t *testing.T) {
	t.Parallel()
	r := newWebhookRig(t, dedupe.AtLeastOnce())
	r.returning(0, dedupe.Permanent(errDown))
	r.Want("422 operation_failed")
	r.Want("422 operation_failed replayed")
	r.WantRecord(store.StateFailed, 1)
}

func TestWebhookThatIsRefusedAfterAStepDoesNotRepeatTheStep(t *testing.T) {
	t.Parallel()
	for mode, recovery := range ledgertest.ByMode {
		r, shipped := newWebhookRig(t, recovery), 0
		ship := func(_ http.ResponseWriter, req *http.Request) {
			op := edge.Operation(req)
			_, _ = dedupe.Step(req.Context(), op, "ship", func(context.Context, string) (string, error) {
				shipped++
				return "parcel-5", nil
			})
		}
		r.Connect(r.Once(ship, say(409, "")))
		r.Want(pending)
		r.Want(pending)
		r.Connect(r.Once(ship, say(204, "")))
		r.Want("204")
		if shipped != 1 {
			t.Errorf("%s: shipped %d times, want once", mode, shipped)
		}
	}
}

func TestWebhookThatIsRefusedAfterADeclinedStepCanStillSucceed(t *testing.T) {
	t.Parallel()
	for _, recovery := range ledgertest.ByMode {
		r := newWebhookRig(t, recovery)
		r.Connect(r.Once(edgetest.Decline, say(402, "")))
		r.Want("402")
		r.Connect(r.Once(charge, say(204, "")))
		r.Want("204")
	}
}

func TestWebhooksRefusalDoesNotEndADoubt(t *testing.T) {
	t.Parallel()
	r := newWebhookRig(t, dedupe.AtMostOnce())
	r.Connect(r.Once(loseAnswer, say(409, "")))
	r.Want(pending)
	r.Want(pending)
	r.WantRecord(store.StateUnknown, 1)

	for _, doubt := range []error{dedupe.Unknown(errDown), context.DeadlineExceeded} {
		r = newWebhookRig(t, dedupe.AtMostOnce())
		r.returning(0, errors.Join(doubt, edge.Fail(409, "no_order", "")))
		r.Want(pending)
		r.Want(pending)
		r.WantRecord(store.StateUnknown, 1)
	}
}

// A redirect may show a receipt after the work, or a login page in its place.
func TestRedirectedWebhookIsLeftToAPerson(t *testing.T) {
	t.Parallel()
	for _, recovery := range ledgertest.ByMode {
		for _, status := range []int{301, 302, 303} {
			r := newWebhookRig(t, recovery)
			r.Connect(r.Once(say(status, "")))
			r.Want(pending)
			r.Want(pending)
			if r.WantRecord(store.StateUnknown, 1).NeedsAttention == 0 {
				t.Errorf("%d: got no attention, want the record on the list", status)
			}
		}
	}
}

func TestWebhooksHandlerThatJustReturnsRunsOnce(t *testing.T) {
	t.Parallel()
	r := newWebhookRig(t, dedupe.AtLeastOnce())
	r.Connect(r.Once())
	for range 8 {
		r.Post()
	}
	r.WantRecord(store.StateUnknown, 1)
}

// A lost lease cuts the function's call short, and many functions answer any failed call with a 4xx.
func TestWebhooksRefusalAfterALostLeaseProvesNothing(t *testing.T) {
	t.Parallel()
	for _, err := range []error{nil, edge.Fail(400, "not_paid", "")} {
		synctest.Test(t, func(t *testing.T) {
			r := newWebhookRig(t, dedupe.AtMostOnce())
			pay := func(ctx context.Context, _ *dedupe.Operation, _ order) (dedupe.Result, error) {
				r.Runs.Add(1)
				r.StoreDown.Store(true)
				<-ctx.Done() // The payment has left, and its answer never comes.
				r.StoreDown.Store(false)
				return dedupe.Result{Status: http.StatusBadRequest}, err
			}
			r.Connect(edge.JSON(r.Edge, "pay", r.Recovery, 201, pay))
			r.Want(pending)
			r.Want(pending)
			r.WantRecord(store.StateUnknown, 1)
		})
	}
}
