package crash

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/fakebank"
	"github.com/claimonce/claimonce/tests/bench/task"
)

// handlerTransport serves requests in memory. As on a network, the handler keeps running after the client gives up.
type handlerTransport struct{ http.Handler }

func (h handlerTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	served := make(chan struct{})
	response := httptest.NewRecorder()
	go func() {
		defer close(served)
		h.ServeHTTP(response, r)
	}()
	select {
	case <-served:
		return response.Result(), nil
	case <-r.Context().Done():
		return nil, r.Context().Err()
	}
}

func openSlowBank(t *testing.T, kind SlowProvider) *slowBank {
	t.Helper()
	b, err := newSlowBank(kind)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// paymentsAfterRetry makes a request that must fail, waits, and retries it the way a contender's handler would.
func paymentsAfterRetry(t *testing.T, kind SlowProvider, s Scenario, wait time.Duration) int {
	t.Helper()
	b, charge := openSlowBank(t, kind), chargesOf(s)[0]
	client := fakebank.NewClient("http://bank", task.CallTimeout, handlerTransport{b})
	payment := fakebank.Payment{Key: "key", Reference: charge}
	if _, err := client.Pay(t.Context(), payment); err == nil {
		t.Errorf("%v: the first request succeeded, want an error", s)
	}
	time.Sleep(wait)
	found, err := client.Find(t.Context(), payment.Key)
	if !kind.Searchable() || err == nil && len(found) == 0 {
		_, _ = client.Pay(t.Context(), payment) // Only the provider's statement matters.
	}
	time.Sleep(latePaymentTime)
	return b.payments.PaymentCount(charge)
}

func TestSlowProviderPaysTwiceOnlyOutsideItsLimits(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		kind     SlowProvider
		scenario Scenario
		wait     time.Duration
		want     int
	}{
		{LaggingSearch, BadGateway, searchLag - time.Second, 2},
		{LaggingSearch, BadGateway, searchLag, 1},
		{LaggingSearch, LatePayment, searchLag, 2},
		{LaggingSearch, LatePayment, maxLatency - task.CallTimeout, 1},
		{LaggingSearch, Outage, 0, 1},
		{InstantSearch, BadGateway, 0, 1},
		{InstantSearch, LatePayment, 0, 2},
		{InstantSearch, SearchOverLimit, slowTrialTimeout, 2},
		{ExpiringKeys, LatePayment, 0, 1},
		{ExpiringKeys, Outage, task.Day - time.Second, 1},
		{ExpiringKeys, Outage, task.Day, 2},
	} {
		synctest.Test(t, func(t *testing.T) {
			if got := paymentsAfterRetry(t, c.kind, c.scenario, c.wait); got != c.want {
				t.Errorf("provider %q, %q, retry after %v: got %d payments, want %d",
					c.kind, c.scenario, c.wait, got, c.want)
			}
		})
	}
}
