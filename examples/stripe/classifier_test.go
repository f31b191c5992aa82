package main

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

// A secret key for the wrong mode finds no charge at all. Those refunds must still be paid once the key is corrected.
func TestMissingChargeIsPermanentUnlessItExistsInTheOtherMode(t *testing.T) {
	const otherMode = "; a similar object exists in %s mode, but a %s mode key was used to make this request."
	for suffix, want := range map[string]store.State{
		"":                                     store.StateFailed,
		fmt.Sprintf(otherMode, "live", "test"): store.StateRetryable,
		fmt.Sprintf(otherMode, "test", "live"): store.StateRetryable,
	} {
		message := "No such charge: 'ch_1'" + suffix
		if got := stateAfterMissingResource(t, message); got != want {
			t.Errorf("%s: got %v, want %v", message, got, want)
		}
	}
}

// stateAfterMissingResource returns the state of a refund that Stripe has answered with resource_missing.
func stateAfterMissingResource(t *testing.T, message string) store.State {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusNotFound)
		fmt.Fprintf(w, `{"error":{"type":"invalid_request_error","code":"resource_missing","message":%q}}`, message)
	}))
	defer server.Close()
	records, key := memstore.New(), dedupe.Key{Operation: "refund", ID: "order-1"}
	client, err := dedupe.NewClient(records, dedupe.Config{})
	if err != nil {
		t.Fatal(err)
	}
	create := func(ctx context.Context, downstreamKey string) (string, error) {
		return newRefunds(secret, server.URL).create(ctx, downstreamKey, Refund{Charge: "ch_1", Cents: 100})
	}
	_, _ = dedupe.Do(t.Context(), client, key, []byte("{}"), dedupe.AtMostOnce(), // The record shows the outcome.
		func(ctx context.Context, op *dedupe.Operation) (string, error) {
			return dedupe.Step(ctx, op, "refund", create)
		})
	rec, err := records.Load(t.Context(), key)
	if err != nil {
		t.Fatal(err)
	}
	return rec.State
}
