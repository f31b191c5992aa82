package provider_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/provider"
	"github.com/claimonce/claimonce/store/memory"
)

func ExampleError() {
	bank := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusPaymentRequired)
	}))
	defer bank.Close()

	transfer := func(ctx context.Context, key string) (string, error) {
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, bank.URL, nil)
		if err != nil {
			return "", dedupe.NotCommitted(err)
		}
		req.Header.Set("Idempotency-Key", key)
		resp, err := bank.Client().Do(req)
		if err == nil {
			defer func() { _ = resp.Body.Close() }()
		}
		if err := provider.Error(ctx, resp, err); err != nil {
			return "", err
		}
		return resp.Header.Get("Transfer-Id"), nil
	}

	ledger, err := dedupe.NewLedger(memory.New(), dedupe.Config{})
	if err != nil {
		log.Print(err)
		return
	}
	key := dedupe.Key{Operation: "payout", ID: "p-1"}
	_, err = dedupe.Do(context.Background(), ledger, key, []byte(`{}`), dedupe.AtMostOnce(),
		func(ctx context.Context, op *dedupe.Operation) (string, error) {
			return dedupe.Step(ctx, op, "transfer", transfer)
		})
	fmt.Println("declined:", errors.Is(err, dedupe.ErrDeclined))
	// Output: declined: true
}
