package edge_test

import (
	"context"
	"errors"
	"math"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	edge "github.com/claimonce/claimonce/adapters/http"
	"github.com/claimonce/claimonce/adapters/http/client"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/edgetest"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

func TestAnswersInMemory(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	edgetest.Answers(t, memory.New())
}

type order struct{ Cents int }

// typed serves a function that returns res and err.
func (r *rig) typed(res any, err error) {
	pay := func(ctx context.Context, _ *dedupe.Operation, o order) (any, error) {
		r.Runs.Add(1)
		if path := edge.Request(ctx).URL.Path; o.Cents != 4200 || path != "/payments" {
			r.T.Errorf("got %v at %s, want the request", o, path)
		}
		return res, err
	}
	r.Connect(edge.JSON(r.Edge, "pay", r.Recovery, 201, pay))
}

func TestErrorsMeanWhatTheyMeanOnAQueue(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		res          any
		err          error
		first, later string
	}{
		{"ch_1", nil, "201", "201 replayed"},
		{dedupe.Result{Status: 202}, nil, "202", "202 replayed"},
		{dedupe.Result{Body: []byte("token"), Replay: store.ReplayNever}, nil, "201", omitted},
		{math.NaN(), nil, "200 result_omitted", omitted},
		{nil, edge.Fail(402, "declined", "No."), "402 declined", "402 declined replayed"},
		{nil, edge.Fail(200, "declined", "No."), "422 declined", "422 declined replayed"},
		{nil, dedupe.Permanent(errDown), "422 operation_failed", "422 operation_failed replayed"},
		{nil, dedupe.NotCommitted(errDown), "503 not_committed retry", "201"},
		{nil, dedupe.RetryWithNewKey(errDown), "503 not_committed retry", "201"},
		{nil, dedupe.Unavailable(errDown), "503 not_committed retry", "201"},
		{nil, errDown, "500 handler_failed retry", "201"},
		{nil, dedupe.Unknown(errDown), pending, pending},
		{nil, errors.Join(edge.Fail(402, "declined", "No."), dedupe.Unknown(errDown)), pending, pending},
	} {
		r := newRig(t, memory.New())
		r.typed(c.res, c.err)
		r.Want(c.first)
		r.typed("ch_2", nil)
		r.Want(c.later)
	}
}

func TestHandlerSetsRetryAfter(t *testing.T) {
	t.Parallel()
	r := newRig(t, memory.New())
	r.typed(nil, dedupe.RetryAfter(errDown, 2100*time.Millisecond))
	if got := r.Post().Header.Get("Retry-After"); got != "3" {
		t.Errorf("got Retry-After %q, want 3", got)
	}
}

func TestMalformedJSONClaimsNothing(t *testing.T) {
	t.Parallel()
	r := newRig(t, memory.New())
	r.typed("ch_1", nil)
	for _, text := range []string{"", "{", "secret", `{"cents":"secret"}`, `{"cents":1,"cents":2}`, "{}{}"} {
		r.Want("400 body_malformed", body(text))
	}
	r.WantRecord(store.StateAbsent, 0)
}

func TestBodyOfWhichNoMemberFitsClaimsNothing(t *testing.T) {
	t.Parallel()
	r := newRig(t, memory.New())
	r.typed("ch_1", nil)
	r.Want("400 body_malformed", body(`{"payload":{"cents":1}}`))
	r.WantRecord(store.StateAbsent, 0)
}

// Behind echo.WrapMiddleware, the router writes a handler's error after the edge has answered. Behind a short adapter
// for gin, the handler writes to the router's own writer. In both cases the edge sees no response.
func TestHandlerThatWroteNothingProvesNothing(t *testing.T) {
	t.Parallel()
	for mode, recovery := range ledgertest.ByMode {
		r := newRig(t, memory.New()).under(recovery)
		r.Connect(r.Once())
		r.Want(pending)
		r.Want(pending)
		r.WantRecord(store.StateUnknown, 1)
		if !strings.Contains(r.Log.String(), "wrote no response") {
			t.Errorf("%v: got the log %q, want the cause", mode, &r.Log)
		}
	}
}

func TestResponseThatAsksForARetryIsNoFailure(t *testing.T) {
	t.Parallel()
	for _, handler := range []steps{
		{say(499, "")},
		{set("Retry-After", "1"), say(409, "")},
		{set("Retry-After", "1"), say(423, "")},
		{set("X-Should-Retry", "true"), say(400, "")},
		{set("Content-Type", "application/problem+json"), say(422, `{"retryable":true}`)},
		{say(409, `{"code":"aborted"}`)},
		{say(410, `{"code":"older_than_window"}`)},
	} {
		r := newRig(t, memory.New()).under(dedupe.AtMostOnce())
		r.Connect(r.Once(handler...))
		r.Want(pending)
		r.WantRecord(store.StateUnknown, 1)
	}
}

// proxyTo forwards requests to a service, as a gateway does.
func proxyTo(service http.Handler) http.HandlerFunc {
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: "service.test"})
	proxy.Transport = edgetest.Direct{Handler: service}
	return proxy.ServeHTTP
}

func TestUnknownOutcomeSurvivesAGateway(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		service, gateway := newRig(t, memory.New()), newRig(t, memory.New()).under(dedupe.AtMostOnce())
		front := gateway.Once(proxyTo(service.Once(loseAnswer, say(408, ""))))
		req, _ := http.NewRequest(http.MethodPost, "http://gateway.test/payments", strings.NewReader(payment))
		req.Header = http.Header{"Account": {gateway.Tenant}, "Idempotency-Key": {gateway.Key().ID}}
		resp, err := (&client.Transport{Base: edgetest.Direct{Handler: front}}).RoundTrip(req)
		if !errors.Is(err, client.ErrUnknown) {
			_ = resp.Body.Close()
			t.Errorf("got %s, want ErrUnknown", resp.Status)
		}
		gateway.WantRecord(store.StateUnknown, 1)
	})
}

func TestRefusalDoesNotHideAnEarlierAttempt(t *testing.T) {
	t.Parallel()
	r := newRig(t, memory.New()).under(dedupe.AtLeastOnce())
	r.Connect(r.Once(say(500, "")))
	r.Want("500 retry")
	r.Connect(r.Once(say(404, ""))) // The first attempt may have deleted it.
	r.Want(pending)
}

// The attention list pages people, so callers must not be able to fill it.
func TestRequestsWithoutAnEffectNeedNoPerson(t *testing.T) {
	t.Parallel()
	for _, status := range []int{307, 308, 401, 403, 404, 405, 407, 408, 413, 421, 425, 429, 500} {
		r := newRig(t, memory.New())
		r.Connect(r.Once(say(status, "")))
		for range engine.DefaultAttemptBound {
			r.Post()
		}
		rec := r.WantRecord(store.StateRetryable, engine.DefaultAttemptBound)
		overdue := store.Query{WaitingSince: time.Now().AddDate(1, 0, 0)} // A reconciler would list such a record.
		if rec.Attention.Reasons != 0 || overdue.Finds(rec) || rec.ExpiresAt.IsZero() {
			t.Errorf("%d: got %+v, want a record that expires without attention", status, rec)
		}
	}
}

func TestRequestsThatMayHaveHadAnEffectNeedAPerson(t *testing.T) {
	t.Parallel()
	r := newRig(t, memory.New(), func(c *edge.Config) { c.Ledger.AttemptBound = 2 }).under(dedupe.AtLeastOnce())
	r.Connect(r.Once(say(500, "")))
	r.Post()
	r.Connect(r.Once(say(429, "")))
	r.Want("429")
	if r.WantRecord(store.StateRetryable, 2).Attention.Reasons == 0 {
		t.Error("got no attention, want the record on the list")
	}
}

func TestProtocolsWithoutAStatusAreRefused(t *testing.T) {
	t.Parallel()
	r := newRig(t, memory.New())
	r.Connect(r.Once(set("Grpc-Status", "14"), say(200, "")))
	for _, kind := range []string{"grpc", "GRPC-web+proto", "grpc-web-text", "connect+json", "graphql"} {
		r.Want("415 protocol_unsupported", header("Content-Type", "application/"+kind))
	}
	r.WantRecord(store.StateAbsent, 0)
}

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
