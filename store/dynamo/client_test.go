package dynamo_test

import (
	"context"
	"math/rand/v2"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

// These helpers reach the store through a dedupe client.

func newDedupeClient(t *testing.T, s store.Store, cfg dedupe.Config) *dedupe.Client {
	t.Helper()
	return dedupetest.NewClient(t, s, dedupe.AtLeastOnce(), cfg)
}

func request(t *testing.T, client *dedupe.Client, key store.Key, body string) engine.ClaimRequest {
	t.Helper()
	req, err := dedupetest.EngineOf(client).NewClaimRequest(key, []byte(body))
	if err != nil {
		t.Fatal(err)
	}
	return req
}

func claim(t *testing.T, client *dedupe.Client, key store.Key, body string) engine.ClaimResult {
	t.Helper()
	a, err := dedupetest.EngineOf(client).Claim(t.Context(), request(t, client, key, body))
	if err != nil {
		t.Fatalf("Claim: %v", err)
	}
	return a
}

// wantClaim claims key and fails the test unless the claim has the given outcome.
func wantClaim(
	t *testing.T, client *dedupe.Client, key store.Key, body string, outcome outcome.Outcome,
) engine.ClaimResult {
	t.Helper()
	a := claim(t, client, key, body)
	if a.Outcome != outcome {
		t.Fatalf("got claim outcome %v (record %+v), want %v", a.Outcome, a.Record, outcome)
	}
	return a
}

func run(t *testing.T, op *dedupe.Operation, res store.Result, herr error) engine.RunResult {
	t.Helper()
	return dedupetest.RunHandler(t.Context(), engine.OperationOf(op),
		func(context.Context, *dedupe.Operation) (store.Result, error) { return res, herr })
}

// reopen opens a new store on the same table, to simulate another process.
func (e env) reopen(t *testing.T) *dynamo.Store {
	t.Helper()
	s, err := newStore(t, e.client, e.table, dynamo.Config{})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// randomBody returns size bytes of incompressible data. The output is deterministic for a given seed.
func randomBody(seed byte, size int) string {
	b := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(b) // never fails
	return string(b)
}

// replayedBody returns the result body that is replayed to a duplicate.
func replayedBody(t *testing.T, client *dedupe.Client, a engine.ClaimResult) string {
	t.Helper()
	res, err := engine.FromClient(client).ReplayResult(t.Context(), a.Record)
	if err != nil {
		t.Fatal(err)
	}
	return string(res.Body)
}
