package idemhttp_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/adapters/idemhttp"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/fingerprint"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

func TestKeyFollowsARedirect(t *testing.T) {
	t.Parallel()
	for _, status := range []int{307, 308} {
		h := newHarness(t, memstore.New())
		h.Listen(h.ProtectedHandler(func(w http.ResponseWriter, req *http.Request) {
			if next, moved := map[string]string{"/payments": "/v2", "/v2": "/v3"}[req.URL.Path]; moved {
				http.Redirect(w, req, next, status)
			} else {
				say(201, receipt)(w, req)
			}
		}))
		h.PostAndWantResponse("201", noBody)
		h.PostAndWantResponse("201 replayed", noBody) // A retry starts from the original URL.
		h.PostAndWantResponse("201 replayed", noBody, func(req *http.Request) { req.URL.Path = "/v3" })
		h.PostAndWantResponse("422 idempotency_key_reuse")
		h.WantStateAndRuns(store.StateCompleted, 3)
	}
}

// noBody removes the request body. The test client cannot resend a body, so it would not follow redirects otherwise.
func noBody(r *http.Request) { r.Body = http.NoBody }

func TestRedirectAfterPossibleEffectStillRejectsKeyReuse(t *testing.T) {
	t.Parallel()
	h := newHarness(t, memstore.New()).under(dedupe.AtLeastOnce())
	h.ServeInProcess(h.ProtectedHandler(say(500, "")))
	h.PostAndWantResponse("500 retry")
	h.ServeInProcess(h.ProtectedHandler(say(308, "")))
	h.PostAndWantResponse("308")
	h.PostAndWantResponse("422 idempotency_key_reuse", body(`{"cents":1}`))
}

func TestOnlyTheSameMethodAndBodyFollowARedirect(t *testing.T) {
	t.Parallel()
	for first, other := range map[string]string{payment: `{"cents":1}`, "cents=4200": "cents=1"} {
		h, moved := newHarness(t, memstore.New()), target("/v2", "")
		h.ServeInProcess(h.ProtectedHandler(say(307, "")))
		h.PostAndWantResponse("307", body(first))
		h.ServeInProcess(h.ProtectedHandler(say(201, receipt)))
		h.PostAndWantResponse(reuse, body(other))
		h.PostAndWantResponse(reuse, body(other), moved)
		h.PostAndWantResponse(reuse, body(first), moved, method(http.MethodPut))
		h.PostAndWantResponse("201", body(first), moved)
		h.PostAndWantResponse("201 replayed", body(first))
		h.PostAndWantResponse(reuse, body(first), target("/v3", ""))
	}
}

// A 422 from the new URL would prompt the client to retry with a new key, even though the payment may have gone
// through.
func TestKeyFollowsARedirectAfterAPossibleEffect(t *testing.T) {
	t.Parallel()
	h := newHarness(t, memstore.New()).under(dedupe.SameKey(dedupe.Forever))
	h.ServeInProcess(h.ProtectedHandler(loseResponse))
	h.PostAndWantResponse(crashed)
	providerKey := h.WantStateAndRuns(store.StateRetryable, 1).DownstreamKey("charge", 0)
	h.ServeInProcess(h.ProtectedHandler(say(307, "")))
	h.PostAndWantResponse("307")
	h.ServeInProcess(h.ProtectedHandler(charge, say(201, receipt)))
	h.PostAndWantResponse("201", target("/v2", ""))
	if got := h.WantStateAndRuns(store.StateCompleted, 3).DownstreamKey("charge", 0); got != providerKey {
		t.Errorf("got the downstream key %s, want %s", got, providerKey)
	}
}

func TestKeyFollowsARedirectUnderNewFingerprintSettings(t *testing.T) {
	t.Parallel()
	store := memstore.New()
	old := newHarness(t, store)
	old.ServeInProcess(old.ProtectedHandler(say(429, "")))
	old.PostAndWantResponse("429")
	h := newHarness(t, store, func(c *idemhttp.Config) {
		c.Dedupe.Fingerprint = fingerprint.Config{Version: "2", Previous: []fingerprint.Config{{}}}
	})
	h.Tenant = old.Tenant
	h.ServeInProcess(h.ProtectedHandler(say(307, "")))
	h.PostAndWantResponse("307")
	h.ServeInProcess(h.ProtectedHandler(say(201, receipt)))
	h.PostAndWantResponse("201", target("/v2", ""))
	h.PostAndWantResponse("201 replayed", target("/v2", ""))
	h.PostAndWantResponse("201 replayed")
}

// A router's trailing-slash redirect is indistinguishable from a handler that creates a parcel and then redirects to
// the list of parcels.
func TestSuspectedRouterRedirectLeavesTheOutcomeUnknown(t *testing.T) {
	t.Parallel()
	for location, wantAdvice := range map[string]bool{
		"/parcels": true, "//shop.test/Parcels?page=1": true, "/parcels/5": false, "/parcels/": false,
	} {
		h := newHarness(t, memstore.New()).under(dedupe.AtMostOnce())
		h.ServeInProcess(h.ProtectedHandler(set("Location", location), say(301, "")))
		h.Client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
		first, second := "301", "301 replayed"
		if wantAdvice {
			first, second = pending, pending
		}
		h.PostAndWantResponse(first, target("/parcels/", ""))
		h.PostAndWantResponse(second, target("/parcels/", ""))
		h.PostAndWantResponse(reuse, target("/parcels", ""))
		if h.Runs.Load() != 1 || strings.Contains(h.Log.String(), "not the router") != wantAdvice {
			t.Errorf("%s: got %d runs and the log %q, want one run (router warning expected: %t)",
				location, h.Runs.Load(), &h.Log, wantAdvice)
		}
	}
}
