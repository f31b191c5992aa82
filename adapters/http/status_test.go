package edge_test

import (
	"errors"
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
	"github.com/claimonce/claimonce/internal/testkit/edgetest"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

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
		if rec.NeedsAttention != 0 || overdue.Finds(rec) || rec.ExpiresAt.IsZero() {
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
	if r.WantRecord(store.StateRetryable, 2).NeedsAttention == 0 {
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
