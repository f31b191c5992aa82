package edge_test

import (
	"net/http"
	"strings"
	"testing"

	edge "github.com/claimonce/claimonce/adapters/http"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/fingerprint"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

func TestKeyFollowsARedirect(t *testing.T) {
	t.Parallel()
	for _, status := range []int{307, 308} {
		r := newRig(t, memory.New())
		r.Listen(r.Once(func(w http.ResponseWriter, req *http.Request) {
			if next, moved := map[string]string{"/payments": "/v2", "/v2": "/v3"}[req.URL.Path]; moved {
				http.Redirect(w, req, next, status)
			} else {
				say(201, receipt)(w, req)
			}
		}))
		r.Want("201", noBody)
		r.Want("201 replayed", noBody) // A retry starts at the old address again.
		r.Want("201 replayed", noBody, func(req *http.Request) { req.URL.Path = "/v3" })
		r.Want("422 idempotency_key_reuse")
		r.WantRecord(store.StateCompleted, 3)
	}
}

// noBody lets the test's client follow redirects, because it cannot send a body twice.
func noBody(r *http.Request) { r.Body = http.NoBody }

func TestRedirectAdmitsNoOtherRequestAfterAPossibleEffect(t *testing.T) {
	t.Parallel()
	r := newRig(t, memory.New()).under(dedupe.AtLeastOnce())
	r.Connect(r.Once(say(500, "")))
	r.Want("500 retry")
	r.Connect(r.Once(say(308, "")))
	r.Want("308")
	r.Want("422 idempotency_key_reuse", body(`{"cents":1}`))
}

func TestOnlyTheSameMethodAndBodyFollowARedirect(t *testing.T) {
	t.Parallel()
	for first, other := range map[string]string{payment: `{"cents":1}`, "cents=4200": "cents=1"} {
		r, moved := newRig(t, memory.New()), target("/v2", "")
		r.Connect(r.Once(say(307, "")))
		r.Want("307", body(first))
		r.Connect(r.Once(say(201, receipt)))
		r.Want(reuse, body(other))
		r.Want(reuse, body(other), moved)
		r.Want(reuse, body(first), moved, method(http.MethodPut))
		r.Want("201", body(first), moved)
		r.Want("201 replayed", body(first))
		r.Want(reuse, body(first), target("/v3", ""))
	}
}

// A 422 at the new address would invite a new key for a payment that may have been made.
func TestKeyFollowsARedirectAfterAPossibleEffect(t *testing.T) {
	t.Parallel()
	r := newRig(t, memory.New()).under(dedupe.SameKey(dedupe.Forever))
	r.Connect(r.Once(loseAnswer))
	r.Want(crashed)
	providerKey := r.WantRecord(store.StateRetryable, 1).DownstreamKey("charge", 0)
	r.Connect(r.Once(say(307, "")))
	r.Want("307")
	r.Connect(r.Once(charge, say(201, receipt)))
	r.Want("201", target("/v2", ""))
	if got := r.WantRecord(store.StateCompleted, 3).DownstreamKey("charge", 0); got != providerKey {
		t.Errorf("got the downstream key %s, want %s", got, providerKey)
	}
}

func TestKeyFollowsARedirectUnderNewFingerprintSettings(t *testing.T) {
	t.Parallel()
	store := memory.New()
	old := newRig(t, store)
	old.Connect(old.Once(say(429, "")))
	old.Want("429")
	r := newRig(t, store, func(c *edge.Config) {
		c.Ledger.Fingerprint = fingerprint.Config{Version: "2", Previous: []fingerprint.Config{{}}}
	})
	r.Tenant = old.Tenant
	r.Connect(r.Once(say(307, "")))
	r.Want("307")
	r.Connect(r.Once(say(201, receipt)))
	r.Want("201", target("/v2", ""))
	r.Want("201 replayed", target("/v2", ""))
	r.Want("201 replayed")
}

// A router that removes a slash answers just like a handler that creates a parcel and then shows the list of parcels.
func TestRedirectThatMayBeARoutersIsLoggedAndNeverRunsAgain(t *testing.T) {
	t.Parallel()
	for location, wantAdvice := range map[string]bool{
		"/parcels": true, "//shop.test/Parcels?page=1": true, "/parcels/5": false, "/parcels/": false,
	} {
		r := newRig(t, memory.New()).under(dedupe.AtMostOnce())
		r.Connect(r.Once(set("Location", location), say(301, "")))
		r.Client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
		r.Want("301", target("/parcels/", ""))
		r.Want("301 replayed", target("/parcels/", ""))
		r.Want(reuse, target("/parcels", ""))
		if r.Runs.Load() != 1 || strings.Contains(r.Log.String(), "not the router") != wantAdvice {
			t.Errorf("%s: got %d runs and the log %q, want one run and advice: %t",
				location, r.Runs.Load(), &r.Log, wantAdvice)
		}
	}
}
