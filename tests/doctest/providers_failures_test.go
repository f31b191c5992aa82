package doctest_test

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"

	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/tests/doctest/firstrefund"
)

// This file runs the provider failures listed in docs/testing.md against the worker in docs/refunds.md and the client
// in docs/providers.md.

// A bankResponse describes how a scriptedBank handles one request.
type bankResponse struct {
	pays   bool
	status int // 0 means that the request times out
}

// A scriptedBank is an HTTP server that ignores idempotency keys. It gives the scripted responses first, and then pays
// every request. It also implements firstrefund.Bank, by adding a status and a search to the guide's client.
type scriptedBank struct {
	client *BankClient

	mu          sync.Mutex
	script      []bankResponse
	searchFails bool                    // whether the next search fails
	paid        []string                // the reference of each payment
	cancel      context.CancelCauseFunc // ends the current request, so that a timeout takes no real time
}

func (b *scriptedBank) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var refund struct{ Reference string }
	body, _ := io.ReadAll(r.Body)
	_ = json.Unmarshal(body, &refund)
	status := b.execute(refund.Reference)
	if status == 0 {
		<-r.Context().Done()
		return
	}
	w.WriteHeader(status)
	_, _ = io.WriteString(w, `{"id":"re_1"}`)
}

func (b *scriptedBank) execute(reference string) (status int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	response := bankResponse{pays: true, status: http.StatusOK}
	if len(b.script) > 0 {
		response, b.script = b.script[0], b.script[1:]
	}
	if response.pays {
		b.paid = append(b.paid, reference)
	}
	if response.status == 0 {
		b.cancel(context.DeadlineExceeded)
	}
	return response.status
}

func (b *scriptedBank) Refund(ctx context.Context, reference string, r firstrefund.Refund) (firstrefund.Entry, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	b.mu.Lock()
	b.cancel = cancel
	b.mu.Unlock()
	id, err := b.client.Refund(ctx, reference, Refund{Cents: r.Cents})
	return firstrefund.Entry{ID: id, Status: "pending"}, err
}

func (b *scriptedBank) Search(_ context.Context, reference string) (entries []firstrefund.Entry, _ error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.searchFails {
		b.searchFails = false
		return nil, errors.New("503 Service Unavailable")
	}
	for _, paid := range b.paid {
		if paid == reference {
			entries = append(entries, firstrefund.Entry{ID: "re_1", Status: "pending"})
		}
	}
	return entries, nil
}

// A providerFailure is a row of the table in docs/testing.md.
type providerFailure struct {
	script            []bankResponse
	down, searchFails bool
	want              consumertest.Status
	wantPayments      int
}

func (f providerFailure) run(t *testing.T, atMostOnce bool) (_ consumertest.Status, payments int) {
	bank := &scriptedBank{script: f.script, searchFails: f.searchFails}
	server := httptest.NewServer(bank)
	defer server.Close()
	bank.client = NewBankClient(server.URL)
	bank.client.HTTP.Transport = server.Client().Transport
	if f.down {
		bank.client.URL = deadHost
	}
	cfg := firstrefund.Config(bank)
	if atMostOnce {
		cfg.Recovery = dedupe.AtMostOnce()
	}
	m := consumertest.Message("refund-17", firstrefund.Refund{Charge: "ch_1", Cents: 4200})
	status := consumertest.New(t).Run(cfg, m)
	bank.mu.Lock()
	defer bank.mu.Unlock()
	return status, len(bank.paid)
}

func TestProviderFailuresHaveTheDocumentedResults(t *testing.T) {
	t.Parallel()
	for name, f := range map[string]providerFailure{
		"declines":           {script: []bankResponse{{status: 402}}, want: consumertest.DeadLettered},
		"is down":            {down: true, want: consumertest.Waiting},
		"pays and times out": {script: []bankResponse{{pays: true}}, want: consumertest.Completed, wantPayments: 1},
		"responds with 429 and 503": {
			script: []bankResponse{{status: 429}, {status: 503}}, want: consumertest.Completed, wantPayments: 1,
		},
		"pays but responds with 502": {
			script: []bankResponse{{pays: true, status: 502}}, searchFails: true,
			want: consumertest.Completed, wantPayments: 1,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if got, payments := f.run(t, false); got != f.want || payments != f.wantPayments {
				t.Errorf("got %s with %d payments, want %s with %d", got, payments, f.want, f.wantPayments)
			}
			if f.want == consumertest.Completed {
				f.want = consumertest.Unknown
			}
			if got, n := f.run(t, true); got != f.want || n > f.wantPayments {
				t.Errorf("AtMostOnce: got %s with %d payments, want %s with at most %d", got, n, f.want, f.wantPayments)
			}
		})
	}
}
