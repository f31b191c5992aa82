package provider_test

import (
	"context"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/claimonce/claimonce/dedupe/provider"
)

func TestErrorKeepsTheProvidersCodeAndNoOtherText(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ body, want string }{
		{
			`{"error":{"type":"card_error","code":"card_declined","decline_code":"lost_card","message":"Ada's card"}}`,
			" (lost_card, card_declined, card_error)",
		},
		{`{"status":400,"errorCode":"14_012","message":"Ada"}`, " (14_012)"},
		{`{"name":"Ada","details":[{"issue":"REFUND_AMOUNT_EXCEEDED","value":"Ada"}]}`, " (REFUND_AMOUNT_EXCEEDED)"},
		{`{"errors":[{"code":"A"},{"code":"A"},{"code":"B"},{"code":"C"},{"code":"D"}]}`, " (A, B, C)"},
		{`{"error":{"code":400,"errors":[{"reason":"mandate_is_inactive"}]}}`, " (mandate_is_inactive)"},
		{`{"error_codes":["amount_invalid"]}`, " (amount_invalid)"},
		{`{"error":"invalid_client"}`, " (invalid_client)"},
		{`{"code":21211}`, " (21211)"},
		{`{"type":"https://bank.test/problems/out-of-credit"}`, " (out-of-credit)"},

		{`{"error":"Ada has no account"}`, ""},
		{`{"error":"ada@shop.test"}`, ""},
		{`{"code":"4242-4242-4242-4242","reason":"DE02120300000000202051","error":4242424242424242}`, ""},
		{`{"voucher":{"code":"SECRET"}}`, ""},
		{`{"code":"` + strings.Repeat("x", 65) + `"}`, ""},
		{`{"code":"line\nbreak"}`, ""},
		{`<h1>Bad request</h1>`, ""},
		{``, ""},
	} {
		resp := &http.Response{StatusCode: http.StatusBadRequest, Body: io.NopCloser(strings.NewReader(c.body))}
		r := inStep(t, func(ctx context.Context) error {
			traceResponse(ctx)
			return provider.Error(ctx, resp, nil)
		})
		if want := "provider: status 400" + c.want; r.State != declined || r.Record.Reason != want {
			t.Errorf("%s: got %v with %q, want %v with %q", c.body, r.State, r.Record.Reason, declined, want)
		}
		if left, _ := io.ReadAll(resp.Body); string(left) != c.body {
			t.Errorf("the body left for the caller is %q, want %q", left, c.body)
		}
	}
}

func TestUnreadableBodyIsStillClassifiedByStatus(t *testing.T) {
	t.Parallel()
	resp := &http.Response{StatusCode: http.StatusBadRequest, Body: io.NopCloser(iotest.ErrReader(io.ErrClosedPipe))}
	if got := stateAfter(t, nil, resp); got != declined {
		t.Errorf("got %v, want %v", got, declined)
	}
}
