package doctest_test

import (
	"context"
	"net/http"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/provider"
	"github.com/claimonce/claimonce/dedupe/reconcile"
)

// A quotingClient is the handler from docs/steps.md that pays with a quote.
type quotingClient struct{ client *http.Client }

func (b quotingClient) payWithQuote(ctx context.Context, downstreamKey string, r Refund) (string, error) {
	quoteID, err := b.quote(provider.ReadOnly(ctx), r)
	if err != nil {
		return "", dedupe.Unavailable(dedupe.NotCommitted(err)) // The payment was not yet requested.
	}
	return b.pay(ctx, downstreamKey, quoteID)
}

// payWithQuoteStep is the form that the guide warns against.
func (b quotingClient) payWithQuoteStep(ctx context.Context, op *dedupe.Operation, r Refund) (string, error) {
	quoteID, err := dedupe.Step(ctx, op, "quote", func(ctx context.Context, _ string) (string, error) {
		return b.quote(ctx, r)
	})
	if err != nil {
		return "", err
	}
	return dedupe.Step(ctx, op, "refund", func(ctx context.Context, downstreamKey string) (string, error) {
		return b.pay(ctx, downstreamKey, quoteID)
	})
}

func (b quotingClient) quote(ctx context.Context, _ Refund) (string, error) {
	return b.post(ctx, "/quotes")
}

func (b quotingClient) pay(ctx context.Context, downstreamKey, quoteID string) (string, error) {
	return b.post(ctx, "/refunds?reference="+downstreamKey+"&quote="+quoteID)
}

func (b quotingClient) post(ctx context.Context, path string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://127.0.0.1"+path, http.NoBody)
	if err != nil {
		return "", err
	}
	resp, err := b.client.Do(req)
	if err != nil {
		return "", provider.Error(ctx, resp, err)
	}
	defer func() { _ = resp.Body.Close() }()
	return readID(ctx, resp)
}

// A quotingBank honors a quote for 30 minutes. A quote's id is the time at which it was given.
type quotingBank struct {
	*lossyLedger

	comparesParameters bool // It refuses a repeated key whose quote has changed.
	firstQuotes        sync.Map
}

func (b *quotingBank) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path == "/quotes" {
		w.Header().Set("Payment-Id", strconv.FormatInt(time.Now().UnixNano(), 10))
		return
	}
	key, quoteID := r.FormValue("reference"), r.FormValue("quote")
	quotedAt, _ := strconv.ParseInt(quoteID, 10, 64)
	switch first, _ := b.firstQuotes.LoadOrStore(key, quoteID); {
	case b.comparesParameters && first != quoteID:
		w.WriteHeader(http.StatusConflict)
	case time.Since(time.Unix(0, quotedAt)) > 30*time.Minute:
		w.WriteHeader(http.StatusUnprocessableEntity)
	default:
		b.pay(w, key)
	}
}

func TestQuoteInsideThePayingStepPaysOnce(t *testing.T) {
	t.Parallel()
	for _, loses := range []loss{loseNothing, loseRequest, loseResponse} {
		synctest.Test(t, func(t *testing.T) {
			bank := &quotingBank{lossyLedger: newLossyLedger(loses)}
			unfinished := runFleet(t, reconcile.Lookup(2*time.Minute, bank.find), func() consumer.Handler {
				return consumer.Call(quotingClient{pipeClient(t, bank)}.payWithQuote)
			})
			if unfinished != 0 {
				t.Errorf("loss %d: got %d unfinished messages, want 0", loses, unfinished)
			}
			bank.wantPaidOnce(t, fleetPayments)
		})
	}
}

func TestQuoteInItsOwnStepExpiresBeforeTheResend(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		bank := &quotingBank{lossyLedger: newLossyLedger(loseRequest)}
		recovery := reconcile.Lookup(2*time.Minute,
			reconcile.SameKey("quote", 24*time.Hour), reconcile.Step("refund", bank.find))
		unfinished := runFleet(t, recovery, func() consumer.Handler {
			return consumer.JSON(quotingClient{pipeClient(t, bank)}.payWithQuoteStep)
		})
		if unfinished != 2*fleetPayments {
			t.Errorf("got %d unfinished messages, want all %d", unfinished, 2*fleetPayments)
		}
		bank.wantPaidOnce(t, 0)
	})
}

func TestNewQuoteUnderSameKeyLeavesALostResponseUnfinished(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		bank := &quotingBank{lossyLedger: newLossyLedger(loseResponse), comparesParameters: true}
		unfinished := runFleet(t, dedupe.SameKey(24*time.Hour), func() consumer.Handler {
			return consumer.Call(quotingClient{pipeClient(t, bank)}.payWithQuote)
		})
		if unfinished != 2*fleetPayments {
			t.Errorf("got %d unfinished messages, want all %d", unfinished, 2*fleetPayments)
		}
		bank.wantPaidOnce(t, fleetPayments)
	})
}
