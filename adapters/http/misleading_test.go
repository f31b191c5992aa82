package edge_test

import (
	"context"
	"net/http"
	"testing"
	"testing/synctest"

	edge "github.com/claimonce/claimonce/adapters/http"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

// These tests look for answers that mislead a client. A false success loses a payment, and a false failure doubles it.

// Many handlers take the end of their context for a hang-up. They return in silence, or answer 499.
func TestInterruptedHandlerProvesNothing(t *testing.T) {
	t.Parallel()
	for _, end := range []steps{nil, {say(499, "")}, {say(400, "")}} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, memory.New()).under(dedupe.AtMostOnce())
			loseLease := func(_ http.ResponseWriter, req *http.Request) {
				r.StoreDown.Store(true)
				<-req.Context().Done()
				r.StoreDown.Store(false)
			}
			r.Connect(r.Once(append(steps{loseLease}, end...)...))
			r.Want(pending)
			r.WantRecord(store.StateUnknown, 1)
		})
	}
}

func TestOpenStepOutweighsAStatus(t *testing.T) {
	t.Parallel()
	for _, recovery := range []dedupe.Recovery{ledgertest.Marked(), dedupe.AtMostOnce()} {
		for _, status := range []int{200, 303, 402, 403, 408} {
			r := newRig(t, memory.New()).under(recovery)
			r.Connect(r.Once(loseAnswer, say(status, "")))
			r.Want(pending)
			r.Want(pending)
			r.WantRecord(store.StateUnknown, 1)
		}
	}
}

func TestInvalidStatusIsNoSuccess(t *testing.T) {
	t.Parallel()
	r := newRig(t, memory.New())
	r.Connect(r.Once(say(0, "an error without a status")))
	r.Want(crashed)
}

func TestFlushedResponseIsNotWholeBeforeItIsRecorded(t *testing.T) {
	t.Parallel()
	length := func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Content-Length", "2") }
	for want, handler := range map[string]steps{
		"broken": {events, length, say(201, "ok")}, crashed: {events, say(204, "")},
	} {
		r := newRig(t, memory.New())
		r.Listen(r.Once(append(handler, flush, crash)...))
		r.Want(want)
	}
}

func TestRetryOutlivesAChangeOfTheBodysType(t *testing.T) {
	t.Parallel()
	stricter := func(context.Context, *dedupe.Operation, struct{ Cents string }) (int, error) { panic("ran") }
	for want, first := range map[string]error{
		"201 replayed": nil, pending: dedupe.Unknown(errDown), "400 body_malformed": errDown,
	} {
		r := newRig(t, memory.New())
		r.typed("ch_1", first)
		r.Post()
		r.Connect(edge.JSON(r.Edge, "pay", r.Recovery, 201, stricter))
		r.Want(want)
	}
}

// A chunked request has no Content-Length that would show the loss.
func TestFormThatAMiddlewareHasConsumed(t *testing.T) {
	t.Parallel()
	r := newRig(t, memory.New())
	r.Connect(r.Once())
	r.Want("400 body_malformed", body("cents=1"), header("Content-Type", "application/x-www-form-urlencoded"),
		func(req *http.Request) { req.FormValue("csrf") })
}
