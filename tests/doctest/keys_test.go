package doctest_test

import (
	"context"
	"testing"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
)

// This file runs the shipping worker of docs/keys.md. Wrong code must do the harm that docs/mistakes.md says.

// ship sends the events to a worker that change has set up. It returns their end and the number of parcels.
func ship(t *testing.T, change func(cfg *consumer.Config), events ...string) (end consumertest.Status, parcels int) {
	t.Helper()
	cfg := consumer.Config{Operation: "ship", Recovery: dedupe.AtLeastOnce()}
	cfg.Handler = consumer.Job(func(context.Context, map[string]any) error { parcels++; return nil })
	change(&cfg)
	w := consumertest.New(t)
	for _, event := range events {
		end = w.Run(cfg, consumertest.Message("", event))
	}
	return end, parcels
}

func TestKeyMustNameTheOrder(t *testing.T) {
	t.Parallel()
	const (
		first  = `{"event_id": "e-1", "order_id": "17", "address": "1 Elm St"}`
		resent = `{"event_id": "e-2", "order_id": "17", "address": "1 Elm St"}`
	)
	byEvent := func(cfg *consumer.Config) {
		cfg.Key = consumer.KeyField("/event_id") // Wrong: the shop makes a new id for each send.
	}
	if end, parcels := ship(t, byEvent, first, resent); end != consumertest.Completed || parcels != 2 {
		t.Errorf("by the event's id: got %s with %d parcels, want completed with 2", end, parcels)
	}

	byOrder := func(cfg *consumer.Config) {
		cfg.Key = consumer.KeyField("/order_id")
	}
	if end, parcels := ship(t, byOrder, first, resent); end != consumertest.DeadLettered || parcels != 1 {
		t.Errorf("by the order's id: got %s with %d parcels, want a dead letter and 1", end, parcels)
	}

	withoutEventID := func(cfg *consumer.Config) {
		cfg.Key = consumer.KeyField("/order_id")
		cfg.Dedupe.Fingerprint.Volatile = []string{"/event_id"}
	}
	if end, parcels := ship(t, withoutEventID, first, resent); end != consumertest.Completed || parcels != 1 {
		t.Errorf("with a volatile field: got %s with %d parcels, want completed with 1", end, parcels)
	}
}

func TestKeyFromTheContentLosesASecondOrder(t *testing.T) {
	t.Parallel()
	const order = `{"customer": "ann", "item": "tea"}`
	byContent := func(cfg *consumer.Config) {
		cfg.Key = consumer.KeyField("/customer", "/item") // Wrong: a customer can order the same item twice.
	}
	if end, parcels := ship(t, byContent, order, order); end != consumertest.Completed || parcels != 1 {
		t.Errorf("got %s with %d parcels, want completed with 1", end, parcels)
	}
}
