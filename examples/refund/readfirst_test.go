package main

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/provider"
)

// refundAfterRead is the recipe "Read before each payment" from docs/providers.md.
func (b bank) refundAfterRead(ctx context.Context, downstreamKey string, r Refund) (string, error) {
	var account struct{}
	if err := b.call(provider.ReadOnly(ctx), http.MethodGet, "/account", nil, &account); err != nil {
		// Keep only the error's text, so that a failed read never counts as a decline.
		return "", dedupe.Unavailable(dedupe.NotCommitted(errors.New(err.Error())))
	}
	return b.refund(ctx, downstreamKey, r)
}

// Under AtMostOnce, a refund that was sent into the outage would stay unknown.
func TestReadBeforeEachPaymentKeepsARefundOutOfAnOutage(t *testing.T) {
	t.Parallel()
	for status, body := range map[int]string{
		http.StatusServiceUnavailable: "", http.StatusForbidden: `{"code":"account_closed"}`,
	} {
		var requests, payments atomic.Int32
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if requests.Add(1) <= 2 {
				w.WriteHeader(status)
				_, _ = io.WriteString(w, body)
				return
			}
			if r.Method == http.MethodPost {
				payments.Add(1)
			}
			_, _ = io.WriteString(w, `{"id":"re_1","status":"paid"}`)
		}))
		defer server.Close()
		b := bank{url: server.URL, send: provider.NewHTTPClient().Do}
		cfg := config(b)
		cfg.Handler, cfg.Recovery = consumer.Call(b.refundAfterRead), dedupe.AtMostOnce()
		got := consumertest.New(t).Run(cfg, consumertest.Message("refund-17", Refund{Charge: "ch_1", Cents: 1200}))
		if got != consumertest.Completed || payments.Load() != 1 {
			t.Errorf("status %d: got %v and %d payments, want one completed refund", status, got, payments.Load())
		}
	}
}
