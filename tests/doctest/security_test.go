package doctest_test

import (
	"net/http"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/results"
)

// This file checks that the code samples in docs/security.md compile.

func _(r *http.Request, account struct{ ID string }) dedupe.Key {
	key := dedupe.Key{
		Tenant:    account.ID, // from the authenticated identity, never from a header or the body
		Operation: "refund",
		ID:        r.Header.Get("Idempotency-Key"),
	}
	return key
}

func _(cfg *consumer.Config, secret []byte, codec results.Codec) error {
	cfg.Dedupe.Window = 400 * 24 * time.Hour // This provider's search covers the last 13 months of charges.

	cfg.Dedupe.Fingerprint.Secret = secret // 32 random bytes from your secret store, the same on all workers
	cfg.Dedupe.RedactErrors = true

	storage, err := results.New(results.Config{Codec: codec})
	if err != nil {
		return err
	}
	cfg.Dedupe.Results = storage
	return nil
}
