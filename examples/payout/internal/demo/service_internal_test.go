package demo

import (
	"context"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/examples/payout/pay"
)

func TestAnotherCustomerCannotUseAPayout(t *testing.T) {
	t.Parallel()
	withHarness(t, scenario{outcome: declines}, func(t *testing.T, h harness) {
		h.requestAndWork()
		h.poll()
		wantError(t, h.app.PayAgain(t.Context(), "customer-bob", payoutID, 1, "bob"), pay.ErrNotFound)
		must(t, h.payAgain(1))
		wantError(t, h.app.Request(t.Context(), "customer-bob", payoutID, "bob", payoutCents), pay.ErrConflict)
		must(t, h.app.Request(t.Context(), customer, payoutID, "ann", payoutCents))

		response := httptest.NewRecorder()
		request := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil)
		request.SetPathValue("id", payoutID)
		h.app.StatusHandler(func(*http.Request) string { return "customer-bob" })(response, request)
		if response.Code != http.StatusNotFound {
			t.Errorf("got %d, want 404", response.Code)
		}
	})
}

func TestMalformedInputIsInvalid(t *testing.T) {
	t.Parallel()
	withHarness(t, scenario{}, func(t *testing.T, h harness) {
		for _, bad := range []string{"", "a b", "é", strings.Repeat("a", 600), "a\xff", "a\x00"} {
			wantError(t, h.app.Request(t.Context(), bad, payoutID, "ann", 1), pay.ErrInvalid)
			wantError(t, h.app.Request(t.Context(), customer, bad, "ann", 1), pay.ErrInvalid)
			wantError(t, h.app.Request(t.Context(), customer, payoutID, bad, 1), pay.ErrInvalid)
			wantError(t, h.app.PayAgain(t.Context(), customer, bad, 1, "ann"), pay.ErrInvalid)
		}
	})
}

func TestSaveDoesNotInsertAMissingRow(t *testing.T) {
	t.Parallel()
	withHarness(t, scenario{}, func(t *testing.T, h harness) {
		for version := range 2 {
			p := pay.Payout{Order: firstOrder(), Version: version}
			wantError(t, h.app.Table.Save(t.Context(), p), pay.ErrConflict)
		}
	})
}

// hangingTable blocks reads until their context is done. If ids is set, ListOpen returns it immediately instead.
type hangingTable struct {
	pay.Table

	ids []string
}

func (t hangingTable) ListOpen(ctx context.Context) ([]string, error) {
	if t.ids == nil {
		<-ctx.Done()
	}
	return t.ids, ctx.Err()
}

func (hangingTable) Get(ctx context.Context, _ string) (pay.Payout, error) {
	<-ctx.Done()
	return pay.Payout{}, ctx.Err()
}

func TestPollTimesOutAndTruncatesErrorsDuringOutage(t *testing.T) {
	t.Parallel()
	withHarness(t, scenario{}, func(t *testing.T, h harness) {
		h.app.Table = hangingTable{}
		wantError(t, h.app.Poll(t.Context()), context.DeadlineExceeded)
		h.app.Table = hangingTable{ids: slices.Repeat([]string{payoutID}, 50)}
		wantErrorText(t, h.app.Poll(t.Context()), "and 30 more")
	})
}
