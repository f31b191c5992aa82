// Package migrating is the service of docs/migrating.md, before and after its move to claimonce.
package migrating

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"strconv"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/provider"
	"github.com/claimonce/claimonce/store/postgres"
)

func (s *Service) config() consumer.Config {
	cfg := consumer.Config{
		Operation: "charge",
		Key:       consumer.KeyField("/order_id"),
		Source:    sqs.Queue(os.Getenv("QUEUE_URL")),
		Handler:   consumer.JSON(s.handle),
		Recovery:  dedupe.AtMostOnce(),
		Workers:   1, // as many as your old loop had; the default is 16
	}
	cfg.Dedupe.Fingerprint.Volatile = []string{"/sent_at"}
	return cfg
}

// Run replaces the receive loop.
//
//nolint:contextcheck // Database makes no call.
func (s *Service) Run(ctx context.Context) error {
	records := postgres.Database(os.Getenv("CLAIMONCE_POSTGRES"))
	go records.RunSweeper(ctx, slog.Default()) // It deletes expired records.
	cfg := s.config()
	cfg.Store = records
	return consumer.Run(ctx, cfg) // It replaces your receive loop. End ctx on SIGTERM, and wait until it returns.
}

// Labels tell an operator what to search for at the provider. They are stored as plain text.
func (o Order) Labels() map[string]string {
	return map[string]string{"order": o.ID, "cents": strconv.Itoa(o.Cents)}
}

func (s *Service) claimRow(ctx context.Context, o Order) (state string, ours bool, err error) {
	err = s.db.QueryRow(ctx, `
		INSERT INTO payments (order_id, state, claimed_at) VALUES ($1, 'pending', now())
		ON CONFLICT (order_id) DO UPDATE SET state = payments.state -- changes nothing, but returns the row
		RETURNING state, coalesce(claimed_at > now() - interval '28 days', false)`, o.ID).Scan(&state, &ours)
	return state, ours, err
}

var (
	errOldRow  = errors.New("the old code has left this order pending; ask the provider, and update its row")
	errSettled = errors.New("somebody else has settled this order's row; if that is right, terminate the operation")
)

func (s *Service) handle(ctx context.Context, op *dedupe.Operation, o Order) (string, error) {
	state, ours, err := s.claimRow(ctx, o)
	switch {
	case err != nil:
		return "", dedupe.NotCommitted(err)
	case ours: // Go on, even if it is paid. Step skips a charge that is done.
	case state == "paid", state == "declined":
		return state, nil
	case op.Attempt() == 1: // The HTTP route may be charging it right now.
		return "", dedupe.NotCommitted(errOldRow)
	default:
		return "", dedupe.Unknown(errOldRow)
	}

	_, err = dedupe.Step(ctx, op, "charge", func(ctx context.Context, downstreamKey string) (string, error) {
		if state != "pending" { // A check may stop a step, but only with an error.
			return "", dedupe.Unknown(errSettled)
		}
		return s.gateway.Charge(ctx, downstreamKey, o)
	})
	if errors.Is(err, dedupe.ErrDeclined) { // not ErrCardDeclined
		return "declined", dedupe.NotCommitted(s.setState(ctx, o, "declined"))
	}
	if err != nil {
		return "", err
	}
	return "paid", dedupe.NotCommitted(s.setState(ctx, o, "paid")) // NotCommitted(nil) is nil.
}

// A Gateway is the service's client for its provider.
type Gateway struct {
	URL  string
	HTTP *http.Client
}

// Charge sends one request, and returns the provider's id.
func (g *Gateway) Charge(ctx context.Context, downstreamKey string, o Order) (string, error) {
	body := fmt.Appendf(nil, `{"order_id":%q,"cents":%d,"reference":%q}`, o.ID, o.Cents, downstreamKey)
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, g.URL+"/charges", bytes.NewReader(body))
	if err != nil {
		return "", dedupe.NotCommitted(err)
	}
	resp, err := g.HTTP.Do(req)
	if err == nil {
		defer func() { _ = resp.Body.Close() }()
		if resp.StatusCode == http.StatusBadRequest || resp.StatusCode == http.StatusUnprocessableEntity {
			return "", dedupe.NotCommitted(errors.New(resp.Status)) // Our request is wrong, and not the card.
		}
	}
	if err := provider.Error(ctx, resp, err); err != nil {
		return "", err
	}
	var charge struct{ ID, Status string }
	if err := json.NewDecoder(resp.Body).Decode(&charge); err != nil {
		return "", err
	}
	switch charge.Status {
	case "succeeded":
		return charge.ID, nil
	case "declined":
		return "", dedupe.Permanent(ErrCardDeclined)
	}
	return "", fmt.Errorf("the charge has the status %q", charge.Status)
}
