package dynamo_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/idempotency/engine"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

// Checks through the client, for every server.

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

// want claims and fails the test if the outcome is another.
func want(t *testing.T, client *dedupe.Client, key store.Key, body string, outcome outcome.Outcome) engine.ClaimResult {
	t.Helper()
	a := claim(t, client, key, body)
	if a.Outcome != outcome {
		t.Fatalf("the claim is %v (record %+v), want %v", a.Outcome, a.Record, outcome)
	}
	return a
}

func run(t *testing.T, op *dedupe.Operation, res store.Result, herr error) engine.RunResult {
	t.Helper()
	return dedupetest.RunHandler(t.Context(), engine.OperationOf(op),
		func(context.Context, *dedupe.Operation) (store.Result, error) { return res, herr })
}

// again is a store as another process has it.
func (e env) again(t *testing.T) *dynamo.Store {
	t.Helper()
	s, err := newStore(t, e.client, e.table, dynamo.Config{})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func checkResultBytes(t *testing.T, e env) {
	body := `{"at":1556893286484340854, "id":9007199254740993,"x":0.1 ,"y":1e22,"z":100.00}`
	for name, filling := range map[string]string{"small": "", "large": noise(1, 2000)} {
		t.Run(name, func(t *testing.T) {
			key := keyOf(t)
			op := want(t, newDedupeClient(t, e.store, dedupe.Config{}), key, `{}`, outcome.Claimed).Operation
			run(t, engine.WrapOpaque[dedupe.Operation](op), store.Result{Body: []byte(body + filling)}, nil)
			a := want(t, newDedupeClient(t, e.again(t), dedupe.Config{}), key, `{}`, outcome.Skipped)
			if got := replayed(t, newDedupeClient(t, e.again(t), dedupe.Config{}), a); got != body+filling {
				t.Errorf("replayed %q, want the bytes that the handler returned: %q", got, body)
			}
		})
	}
}

func checkCompletionTooLarge(t *testing.T, e env) {
	for name, c := range map[string]struct {
		body    int
		largest int // MaxResultBytes
	}{
		"500 KB, beyond the bound":                {500 << 10, 0},
		"500 KB, more than an item holds":         {500 << 10, 1 << 20},
		"400 KB less than its names and metadata": {400<<10 - 100, 1 << 20},
	} {
		t.Run(name, func(t *testing.T) {
			client, key, runs := newDedupeClient(t, e.store, dedupe.Config{MaxResultBytes: c.largest}), keyOf(t), 0
			op := want(t, client, key, `{}`, outcome.Claimed).Operation
			set := dedupetest.RunHandler(t.Context(), op,
				func(context.Context, *dedupe.Operation) (store.Result, error) {
					runs++
					return store.Result{Status: 201, Body: []byte(noise(1, c.body))}, nil
				})
			if set.State != store.StateCompleted || set.Err != nil || runs != 1 {
				t.Fatalf("ended as %v (%v) after %d runs, want completed after one", set.State, set.Err, runs)
			}
			a := want(t, client, key, `{}`, outcome.Skipped)
			res := a.Record.Result
			if res == nil || res.Omitted != store.OmittedTooLarge || res.Status != 201 || len(res.Body) > 0 {
				t.Errorf("replayed %+v, want the status and that the body is omitted", res)
			}
		})
	}
}

// noise is a body that no compression makes smaller by much, the same for each seed.
func noise(seed byte, size int) string {
	b := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(b) // never fails
	return string(b)
}

// replayed is what a duplicate gets.
func replayed(t *testing.T, client *dedupe.Client, a engine.ClaimResult) string {
	t.Helper()
	res, err := engine.FromClient(client).ReplayResult(t.Context(), a.Record)
	if err != nil {
		t.Fatal(err)
	}
	return string(res.Body)
}

// Each claim is made by a process that knows nothing but the table.
func checkFreshProcess(t *testing.T, e env) {
	const first, second = `{"amount":10}`, `{"amount":11}`
	fresh := func(t *testing.T) *dedupe.Client {
		t.Helper()
		return dedupetest.NewClient(t, e.again(t), dedupe.AtMostOnce(), dedupe.Config{})
	}
	for name, c := range map[string]struct {
		finish  func(*testing.T, *dedupe.Operation)
		outcome outcome.Outcome
	}{
		"completed": {func(t *testing.T, op *dedupe.Operation) {
			t.Helper()
			run(t, op, store.Result{Body: []byte("secret")}, nil)
		}, outcome.Skipped},
		"failed": {func(t *testing.T, op *dedupe.Operation) {
			t.Helper()
			run(t, op, store.Result{}, dedupe.Permanent(errors.New("declined")))
		}, outcome.Failed},
		"in progress": {func(*testing.T, *dedupe.Operation) {}, outcome.InProgress},
		"unknown": {func(t *testing.T, op *dedupe.Operation) {
			t.Helper()
			run(t, op, store.Result{}, dedupe.Unknown(errors.New("timeout")))
		}, outcome.Unknown},
		"retryable": {func(t *testing.T, op *dedupe.Operation) {
			t.Helper()
			run(t, op, store.Result{}, dedupe.NotCommitted(errors.New("refused")))
		}, outcome.Claimed},
	} {
		t.Run(name, func(t *testing.T) {
			key := keyOf(t)
			c.finish(t, engine.WrapOpaque[dedupe.Operation](want(t, fresh(t), key, first, outcome.Claimed).Operation))
			before := e.load(t, key)
			a := want(t, fresh(t), key, second, outcome.KeyReuse)
			if a.Record.Result != nil || a.Record.Reason != "" || a.Record.Fingerprint != "" {
				t.Errorf("another request is shown %+v, want nothing of the first one", a.Record)
			}
			e.wantStored(t, key, before)
			want(t, fresh(t), key, first, c.outcome)
			want(t, fresh(t), key, second, outcome.KeyReuse)
		})
	}
}
