package demo

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/examples/payout/pay"
)

// wantPaidOnce runs a scenario to completion and checks that the payout was paid exactly once. It also checks that
// event was logged, which proves that the scenario took the intended path.
func wantPaidOnce(t *testing.T, s scenario, event string) {
	t.Helper()
	withHarness(t, s, func(t *testing.T, h harness) {
		must(t, h.run(t.Context()))
		must(t, h.compareStatement(t.Context()))
		want := report{Payouts: 1}
		if s.outcome != pays {
			want.PaidAgain = 1
		}
		if got, err := h.report(t.Context()); got != want || err != nil || !strings.Contains(h.events(), event) {
			t.Errorf("got %+v and %v, want %+v and the event %q", got, err, want, event)
		}
	})
}

// This test rotates through the webhook timings. A test behind the "long" build tag covers every combination.
func TestEveryFaultWithEveryOutcomePaysOnce(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	timings := []webhookTiming{once, early, twice, never}
	for i, f := range allFaults() {
		for j, o := range []outcome{pays, failsLater, declines} {
			w := timings[(i+j)%len(timings)]
			t.Run(fmt.Sprintf("%s, outcome %d, webhook %d", f, o, w), func(t *testing.T) {
				wantPaidOnce(t, scenario{fault: f, outcome: o, webhook: w}, string(f))
			})
		}
	}
}

func TestOperatorResolvesOutcomeWhenLookupCannot(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	wantPaidOnce(t, scenario{search: searchIsDown, fault: lostResponse}, "runs resolve")
	wantPaidOnce(t, scenario{search: searchIsDown, fault: lostRequest}, "runs allow-retry")
}

func TestDeclineAfterLostRequestNeedsNoOperator(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	withHarness(t, scenario{outcome: declines, fault: lostRequest}, func(t *testing.T, h harness) {
		must(t, h.run(t.Context()))
		got, err := h.report(t.Context())
		if want := (report{Payouts: 1, PaidAgain: 1}); got != want || err != nil {
			t.Errorf("got %+v and %v, want %+v", got, err, want)
		}
		if events := h.events(); strings.Contains(events, "runs allow-retry") {
			t.Errorf("got %s, want no operator", events)
		}
	})
}

func TestDoublePaymentCausedByFaultyLookupIsDetected(t *testing.T) {
	t.Parallel()
	withHarness(t, scenario{search: searchFindsNothing, fault: lostResponse}, func(t *testing.T, h harness) {
		must(t, h.run(t.Context()))
		if got, err := h.report(t.Context()); got.DoubleEffects != 1 || got.err() == nil {
			t.Errorf("got %+v and %v, want one double effect and a failure", got, err)
		}
		wantErrorText(t, h.compareStatement(t.Context()), `duplicate: order "p-17:1", transfer tr_1, transfer tr_2`)
	})
}

func TestReportCountsAStuckPayout(t *testing.T) {
	t.Parallel()
	withHarness(t, scenario{search: searchIsDown, fault: lostRequest}, func(t *testing.T, h harness) {
		h.requestAndWork()
		if got, err := h.report(t.Context()); got != (report{Payouts: 1, Lost: 1, Unknown: 1}) {
			t.Errorf("got %+v and %v, want one payout, counted as both lost and unknown", got, err)
		}
	})
}

// This payout exercises all three parts of Run: the outbox relay sends the order, the worker submits it to the bank,
// and the poller records the final status.
func TestServiceRunsWithItsDefaultSettings(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	withHarness(t, scenario{fault: crashAfterCommit, webhook: early}, func(t *testing.T, h harness) {
		must(t, h.app.Request(t.Context(), customer, payoutID, "ann", payoutCents))
		source, err := h.newSource()
		must(t, err)
		table, bank, client, records := h.app.Table, h.bank, h.app.Dedupe, h.records
		queueURL, secret, logger := h.app.QueueURL, h.app.WebhookSecret, h.app.Logger
		customerOf := func(*http.Request) string { return customer }
		mux := http.NewServeMux()
		ctx, stop := context.WithCancel(t.Context())
		defer time.AfterFunc(6*time.Minute, stop).Stop()

		payouts := &pay.Service{
			Table: table, Bank: bank, Dedupe: client, QueueURL: queueURL,
			WebhookSecret: secret, MaxLatency: 2 * time.Minute, Logger: logger,
		}
		mux.HandleFunc("POST /webhooks/bank", payouts.ServeWebhook)
		mux.HandleFunc("GET /payouts/{id}", payouts.StatusHandler(customerOf))
		err = payouts.Run(ctx, source, records) // runs the worker, the outbox relay and the poller
		must(t, err)

		for path, want := range map[string]string{
			"/payouts/p-17": `{"cents":1200,"status":"paid","try":1}`, "/payouts/p-18": "404 page not found",
		} {
			response := httptest.NewRecorder()
			mux.ServeHTTP(response, httptest.NewRequestWithContext(t.Context(), http.MethodGet, path, nil))
			if got := strings.TrimSpace(response.Body.String()); got != want {
				t.Errorf("%s: got %s, want %s", path, got, want)
			}
		}
	})
}
