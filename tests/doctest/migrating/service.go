// Package migrating is the example service from docs/migrating.md and docs/migrating-pending-rows.md.
package migrating

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"strconv"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/provider"
	"github.com/claimonce/claimonce/store/postgres"
)

// An Order is a message's JSON body.
type Order struct {
	ID      string `json:"order_id"`
	Account string `json:"account"`
	Cents   int    `json:"cents"`
}

// Labels tells an operator what to search for at the provider. The labels are stored as plain text.
func (o Order) Labels() map[string]string {
	return map[string]string{"order": o.ID, "cents": strconv.Itoa(o.Cents)}
}

// A Service charges orders and books them in a ledger.
type Service struct {
	db         *pgxpool.Pool
	oldGateway interface {
		Charge(context.Context, Order) error
	}
	gateway *Gateway
}

func commonConfig() consumer.Config {
	cfg := consumer.Config{
		Operation: "charge",
		Key:       consumer.KeyField("/order_id"),
		Source:    sqs.Queue(os.Getenv("QUEUE_URL")),
		Workers:   1, // Start with your old loop's concurrency. The default is 16.
	}
	cfg.Dedupe.Fingerprint.Volatile = []string{"/sent_at"}
	return cfg
}

// Run runs the worker that replaces the service's old receive loop.
//
//nolint:contextcheck // postgres.Database doesn't connect, so it needs no context.
func Run(ctx context.Context, cfg consumer.Config) error {
	records := postgres.Database(os.Getenv("CLAIMONCE_POSTGRES"))
	go records.RunSweeper(ctx, slog.Default()) // The sweeper deletes expired records.
	cfg.Store = records
	return consumer.Run(ctx, cfg) // Cancel ctx on SIGTERM, and wait for Run to return.
}

// A Gateway is the service's client for its provider.
type Gateway struct {
	URL  string
	HTTP *http.Client // from provider.NewHTTPClient
}

// Charge sends one request and returns the provider's id for the charge.
func (g *Gateway) Charge(ctx context.Context, key string, o Order) (string, error) {
	body := fmt.Appendf(nil, `{"order_id":%q,"cents":%d}`, o.ID, o.Cents)
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, g.URL+"/charges", bytes.NewReader(body))
	if err != nil {
		return "", dedupe.NotCommitted(err)
	}
	req.Header.Set("Idempotency-Key", key) // If your provider has no keys, send it as a searchable reference.
	resp, err := g.HTTP.Do(req)
	if err == nil {
		defer func() { _ = resp.Body.Close() }()
	}
	if err := provider.Classifier(classify).Error(ctx, resp, err); err != nil {
		return "", err
	}
	var charge struct{ ID, Status string }
	if err := json.NewDecoder(resp.Body).Decode(&charge); err != nil {
		return "", err
	}
	if charge.Status != "succeeded" {
		return "", fmt.Errorf("unexpected charge status %q", charge.Status)
	}
	return charge.ID, nil
}

func classify(r provider.Response) provider.Classification {
	var body struct{ Code string }
	_ = json.Unmarshal(r.Body, &body) // A proxy's error page has no code.
	switch body.Code {
	case "card_declined":
		return dedupe.Permanent
	case "invalid_request": // Nothing was charged, and a retry succeeds once the bug is fixed.
		return dedupe.NotCommitted
	case "key_reused", "duplicate_reference": // An earlier request may have paid.
		return provider.Inconclusive
	}
	switch r.Status {
	case http.StatusBadRequest, http.StatusPaymentRequired, http.StatusUnprocessableEntity:
		return provider.Inconclusive // An unfamiliar code may follow a payment too.
	}
	return nil // The status has its default meaning.
}
