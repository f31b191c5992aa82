package console_test

import (
	"cmp"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/console"
	"github.com/claimonce/claimonce/ops/operator"
)

// fullForm would change something on any route that accepted it.
func fullForm(w *world) url.Values {
	rec := w.Record("order-17")
	return url.Values{
		"id": {rec.Key.StoreID()}, "item": {rec.Revision + " " + rec.Key.StoreID()}, "verb": {"resolve"},
		"reason": {"paid"}, "operation": {"refund"}, "queue": {"refund"},
		"q": {"hash:0123456789abcdef"}, "hash": {"00"},
	}
}

func wantUntouched(t *testing.T, w *world) {
	t.Helper()
	synctest.Wait()
	consoletest.Equal(t, "writes", w.Store.Writes.Load(), 0)
	consoletest.Equal(t, "scans", w.Store.Scans.Load(), 0)
	consoletest.Equal(t, "audit entries", w.Trail.Appends.Load(), 0)
	consoletest.Equal(t, "looks at dead letters", w.Queue.Opens.Load(), 0)
}

func TestEveryRouteNeedsItsRight(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		needs := map[string]console.Rights{
			"/theme": console.See, "/result": console.SeeResults, "/look": console.Redrive,
			"/hand-back": console.Redrive, "/preview-redrive": console.Redrive, "/redrive": console.Redrive,
			"/find-letter": console.Redrive, "/body": console.SeeBodies,
		}
		for _, pattern := range w.Console.Patterns() {
			method, target, _ := strings.Cut(strings.TrimSuffix(pattern, "{$}"), " ")
			tabs := []consoletest.Page{w.Tab("ann", consoletest.All&^console.See)}
			if right := cmp.Or(needs[target], console.Decide); method == http.MethodPost && right != console.See {
				tabs = append(tabs, w.Tab("ann", consoletest.All&^right), w.Tab("", consoletest.All))
			}
			for _, tab := range tabs {
				consoletest.Equal(t, pattern, tab.Send(method, target, fullForm(w)).Status, http.StatusForbidden)
			}
		}
		wantUntouched(t, w)
	})
}

// Rules 1, 2 and 4.
func TestNoGETScansReceivesOrWrites(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		w.Queue.Add("order-18")
		for _, pattern := range w.Console.Patterns() {
			_, target, _ := strings.Cut(strings.TrimSuffix(pattern, "{$}"), " ")
			if p := w.Open(target + "?" + fullForm(w).Encode()); p.Status >= http.StatusInternalServerError {
				t.Errorf("%s: got %d, want no failure", target, p.Status)
			}
		}
		wantUntouched(t, w)
	})
}

func TestForeignRequestsAreRefused(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		for name, c := range map[string]struct {
			change func(*http.Request)
			want   int
		}{
			"host":       {func(r *http.Request) { r.Host = "localhost.evil.example" }, 421},
			"origin":     {func(r *http.Request) { r.Header.Set("Origin", "http://evil.example") }, 403},
			"other port": {func(r *http.Request) { r.Header.Set("Sec-Fetch-Site", "same-site") }, 403},
			"signed out": {func(r *http.Request) { *r = *r.WithContext(t.Context()) }, 401},
		} {
			consoletest.Equal(t, name, w.Open("").Send("POST", "decide", fullForm(w), c.change).Status, c.want)
		}
		wantUntouched(t, w)
		w.Open("http://[::1]:9000/").Send("POST", "decide", fullForm(w)).Has("Done")
	})
}

func TestHostsReplaceLocalhost(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		w.Open("http://ADMIN.example.com:8443/").Has("order-17")
		consoletest.Equal(t, "localhost", w.Open("").Status, http.StatusMisdirectedRequest)
	}, func(c *console.Config) { c.Hosts = []string{"admin.example.com"} })
}

func TestNobodyDecidesWithoutATrail(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		consoletest.Equal(t, "status", w.Open("").Send("POST", "decide", fullForm(w)).Status, http.StatusForbidden)
	}, func(c *console.Config) { c.Desk.Trail = nil })
}

func TestAScopeHidesOtherRecords(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		w.Open("").Lacks("order-17").Get(operation("order-17")).Has("No such operation").
			Send("POST", "decide", fullForm(w)).Has("Skipped")
		wantUntouched(t, w)
		w.Queue.Add("order-17")
		w.Open("letters").Press("Look at up to 50").Lacks("order-17")
	}, func(c *console.Config) { c.Scope.Tenant = "acme" })
}

func TestAScopeHidesOtherQueues(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		w.Queue.Add("order-17")
		w.Open("").Lacks("1 dead letter").Send("POST", "look", fullForm(w))
		wantUntouched(t, w)
	}, func(c *console.Config) { c.Scope.Operation = "payout" })
}

// Rule 11.
func TestPagesStayOnTheirHost(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		p := w.Open("")
		consoletest.Equal(t, "policy", p.Header.Get("Content-Security-Policy"),
			"default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "+
				"connect-src 'self'; form-action 'self'; frame-ancestors 'none'; base-uri 'none'")
		consoletest.Equal(t, "referrer", p.Header.Get("Referrer-Policy"), "same-origin")
		consoletest.Equal(t, "cache", p.Header.Get("Cache-Control"), "no-store")
		consoletest.Equal(t, "redirect", p.Press("Dark", "back=//evil.example/").URL.Host, "localhost")
	})
}

// Rule 7.
func TestAResultNeedsAClickAndAnAuditEntry(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		w.Run("order-16", nil)
		p := w.Open(operation("order-16")).Lacks("IBAN")
		p.Press("Show the result").Has("IBAN-DE89").Click("Decisions").Has("Viewed the stored result", "ann")
		w.Trail.Before = func(audit.Entry) error { return consoletest.ErrDown }
		p.Press("Show the result").Has("the server is down").Lacks("IBAN")
	})
}

func TestTheIDsOfAnOperationWithoutAResultNeedAClickToo(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		desk := w.Config.Desk
		payout := consoletest.Payout{Ledger: desk.Ledger, Key: consoletest.Key("p-1"), Recovery: dedupe.AtMostOnce()}
		payout.Deliver(t.Context(), consoletest.ErrDown)
		rec := w.Record("p-1")
		_, err := desk.Decide(t.Context(), rec, operator.Decision{
			Verb: operator.VerbResolve, SkipSteps: true, Revision: rec.Revision,
			By: operator.Actor{Name: "sam", Reason: "done by hand"},
		})
		if err != nil {
			t.Fatal(err)
		}
		w.Open(operation("p-1")).Lacks("reserve_1").Press("Show the result").Has("reserve_1")
	})
}

func TestOnlyAssetsAreServedWithoutSigningIn(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		stranger := w.Tab("", 0)
		consoletest.Equal(t, "an asset", stranger.Get("assets/base.css").Status, http.StatusOK)
		for _, path := range []string{"..%2fpages%2fnow.html", "%2e%2e%2fpages%2f", "%2e%2e", "%2e"} {
			consoletest.Equal(t, path, stranger.Get("assets/"+path).Lacks("{{").Status, http.StatusNotFound)
		}
	})
}
