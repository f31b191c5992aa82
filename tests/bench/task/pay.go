package task

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strconv"

	"github.com/claimonce/claimonce/internal/testkit/fakebank"
)

// The crash benchmark compares consumer programs (contenders) by killing them in the middle of a refund. They all run
// the handler in this file, which reports its progress over HTTP, so that each is killed at the same points.

// CheckpointPath is the URL path to which a handler reports its progress. The benchmark driver then either kills the
// handler's process or responds to let it continue.
const CheckpointPath = "/checkpoint"

// These are the checkpoints at which a handler can be killed.
const (
	BeforeCall    = "before-call"
	AfterResponse = "after-response"
)

// A RefundPayer is the handler that all contenders use in the crash benchmark.
type RefundPayer struct {
	Provider *fakebank.Client

	url         string
	searchFirst bool
}

// Payer returns the handler for the task's provider.
func (t Task) Payer() RefundPayer {
	const noTimeout = 0 // Kills must be the only source of failures in a run.
	return RefundPayer{
		Provider: fakebank.NewClient(t.Provider, noTimeout, nil), url: t.Provider, searchFirst: t.SearchFirst,
	}
}

// Pay requests a refund from the provider and returns its ID. The key must be the same on every attempt.
func (p RefundPayer) Pay(ctx context.Context, key string, r Refund) (id string, err error) {
	if err := p.reportKillPoint(BeforeCall, r); err != nil {
		return "", err
	}
	id, err = p.callProvider(ctx, key, r)
	if err != nil {
		return "", err
	}
	return id, p.reportKillPoint(AfterResponse, r)
}

func (p RefundPayer) callProvider(ctx context.Context, key string, r Refund) (id string, err error) {
	if p.searchFirst {
		paid, err := p.Provider.Find(ctx, key)
		if err != nil {
			return "", err
		}
		if len(paid) > 0 {
			return paid[0].ID, nil
		}
	}
	amount := json.Number(strconv.Itoa(r.Amount))
	receipt, err := p.Provider.Pay(ctx, fakebank.Payment{
		Key: key, Reference: r.Charge, Amount: amount, Currency: "EUR",
	})
	return receipt.ID, err
}

// reportKillPoint notifies the driver that the handler reached a checkpoint. It avoids the handler's context because
// claimonce traces HTTP requests made with that context and would mistake this one for a provider call.
func (p RefundPayer) reportKillPoint(checkpoint string, r Refund) error {
	query := url.Values{"name": {checkpoint}, "charge": {r.Charge}}
	address := p.url + CheckpointPath + "?" + query.Encode()
	req, err := http.NewRequestWithContext(context.Background(), http.MethodPost, address, nil)
	if err != nil {
		return fmt.Errorf("reporting checkpoint %s: %w", checkpoint, err)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return fmt.Errorf("reporting checkpoint %s: %w", checkpoint, err)
	}
	return resp.Body.Close()
}
