package idemhttp_test

import (
	"errors"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/testkit/idemhttptest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

// An operator who terminated an operation may have made the payment manually, so no response may prompt the client to
// retry with a new key.

const terminated = "500 operation_terminated"

func TestKeyTerminatedBeforeItsFirstRequestDoesNotRun(t *testing.T) {
	t.Parallel()
	h := newHarness(t, memstore.New())
	h.ServeInProcess(h.ProtectedHandler(charge, say(200, receipt)))
	dedupetest.TerminateAsOperator(t, h.Middleware.Dedupe(), h.DefaultRequestKey())
	h.PostAndWantResponse(terminated + " replayed")
	h.WantStateAndRuns(store.StateTerminated, 0)
}

func TestTerminationReplacesAStoredDecline(t *testing.T) {
	t.Parallel()
	h := newHarness(t, memstore.New())
	h.ServeInProcess(h.ProtectedHandler(idemhttptest.Decline, say(402, "nothing was charged")))
	h.PostAndWantResponse("402")
	dedupetest.TerminateAsOperator(t, h.Middleware.Dedupe(), h.DefaultRequestKey())
	h.PostAndWantResponse(terminated + " replayed")
	h.WantStateAndRuns(store.StateTerminated, 1)
}

// terminateMidRequest terminates the running request's operation, as an operator could after its lease has expired.
func (h *harness) terminateMidRequest(http.ResponseWriter, *http.Request) {
	rec := dedupetest.LoadRecord(h.T.Context(), h.Middleware.Dedupe(), h.DefaultRequestKey())
	decision := rules.Resolve{To: store.StateTerminated, Operator: "ann", NewOwner: "ann"}
	d := dedupetest.EngineOf(h.Middleware.Dedupe()).Rules().Apply(&rec, decision,
		rec.Lease.LockedUntil.Add(time.Minute))
	next := d.Next.Clone()
	next.Revision = "terminated"
	_, err := h.Store.CompareAndSwap(h.T.Context(), h.DefaultRequestKey(), store.AtRevision(rec.Revision), next)
	if err := errors.Join(d.Err(), err); err != nil {
		h.T.Error(err)
	}
}

func TestTerminationWhileTheHandlerRuns(t *testing.T) {
	t.Parallel()
	nothing := func(http.ResponseWriter, *http.Request) {}
	for name, c := range map[string]struct {
		step          http.HandlerFunc
		status        int
		first, replay string
		state         store.State
	}{
		"declined":  {idemhttptest.Decline, 402, terminated, terminated, store.StateTerminated},
		"rejected":  {nothing, 400, terminated, terminated, store.StateTerminated},
		"throttled": {nothing, 429, pending, terminated, store.StateTerminated},
		"in doubt":  {loseResponse, 502, pending, terminated, store.StateTerminated},
		"partial":   {charge, 402, "500 partial", "500 partial", store.StateTerminated},
		"paid":      {charge, 200, "200", "200", store.StateCompleted},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newHarness(t, memstore.New())
				h.ServeInProcess(h.ProtectedHandler(c.step, h.terminateMidRequest, say(c.status, "")))
				h.PostAndWantResponse(c.first)
				h.PostAndWantResponse(c.replay + " replayed")
				h.WantStateAndRuns(c.state, 1)
			})
		})
	}
}

// The first response is not marked as a replay, so only its body can tell the client not to retry.
func TestClientReportsTerminatedOperationAsUnknownWithoutRetry(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, memstore.New())
		route, requests := h.ProtectedHandler(h.terminateMidRequest, say(402, "")), 0
		h.ServeInProcess(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
			requests++
			route.ServeHTTP(w, req)
		}))
		for calls := 1; calls <= 2; calls++ {
			h.wantClientErrUnknown()
			if requests != calls {
				t.Errorf("got %d requests for %d calls, want no retry", requests, calls)
			}
		}
	})
}
