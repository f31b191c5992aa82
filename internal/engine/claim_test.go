package engine_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/fingerprint"
	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
)

const bodyB = `{"amount":900}`

// finish claims k and runs a handler that completes the operation.
func finish(t testing.TB, client *dedupe.Client, k dedupe.Key, body string) {
	t.Helper()
	a := claimKey(t, client, k, body)
	wantOutcome(t, a, outcome.Claimed)
	if s := dedupetest.RunHandler(t.Context(), a.Operation, returning(nil)); s.State != store.StateCompleted {
		t.Fatalf("run: %+v", s)
	}
}

// A claim costs one conditional write if the key is new, expired, in progress or completed.
func TestStoreCallsPerClaim(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		mapStore := newMapStore()
		client := newClient(t, mapStore, dedupetest.RecoveryWithoutLookups(), dedupe.Config{MaxAttempts: 1})
		calls := func(what string, loads, swaps int) {
			t.Helper()
			if gotLoads, gotSwaps := mapStore.TakeCallCounts(); gotLoads != loads || gotSwaps != swaps {
				t.Errorf("%s: %d loads and %d writes, want %d and %d", what, gotLoads, gotSwaps, loads, swaps)
			}
		}
		a := claim(t, client, bodyA)
		calls("fresh claim", 0, 1)
		wantOutcome(t, claim(t, client, bodyA), outcome.InProgress)
		calls("in_progress", 0, 1)
		wantOutcome(t, claim(t, client, bodyB), outcome.KeyReuse)
		calls("key_reuse", 0, 1)
		_, _ = step(t.Context(), engine.WrapOpaque[dedupe.Operation](a.Operation), "charge", errNotNow)
		calls("start_step", 0, 1)
		dedupetest.RunHandler(t.Context(), a.Operation, returning(dedupe.NotCommitted(errors.New("no"))))
		calls("release after the last attempt", 0, 1)
		a = claim(t, client, bodyA)
		calls("claim of a retryable record", 0, 2)
		_, _ = completeStep(t.Context(), a.Operation, "charge")
		calls("start_step of the retry", 0, 1)
		dedupetest.RunHandler(t.Context(), a.Operation, returning(nil))
		calls("completion", 0, 1)
		wantOutcome(t, claim(t, client, bodyA), outcome.Skipped)
		calls("duplicate", 0, 1)
		time.Sleep(30 * 24 * time.Hour)
		claim(t, client, bodyA)
		calls("expired key", 0, 1)
		time.Sleep(66 * time.Second)
		wantOutcome(t, claim(t, client, bodyA), outcome.Exhausted)
		calls("claim with no attempts left", 0, 2)
		claim(t, client, bodyA)
		calls("redrive", 0, 2)
	})
}

func TestRetriedClaimRecognizesItsOwnWrite(t *testing.T) {
	t.Parallel()
	for name, faults := range map[string][]fault{
		"response lost":                     {loseResponse},
		"response lost twice":               {loseResponse, loseResponse},
		"retried by the SDK":                {dedupetest.RepeatedBySDK},
		"request lost, then response lost":  {loseRequest, loseResponse},
		"write arrives after its retry":     {delayed},
		"retried by the engine and the SDK": {loseResponse, dedupetest.RepeatedBySDK},
		"write delayed, then response lost": {delayed, loseResponse},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ln := &faultyStore{MapStore: newMapStore()}
				client := newClient(t, ln, dedupe.AtLeastOnce(), dedupe.Config{})
				ln.FailNext(faults...)
				a := claim(t, client, bodyA)
				wantOutcome(t, a, outcome.Claimed)
				ln.ApplyDelayedWrites()
				if rec := ln.Get(key); a.Operation.Attempt() != 1 || rec.Retry.Attempt != 1 {
					t.Errorf("attempt %d, stored %d; want 1", a.Operation.Attempt(), rec.Retry.Attempt)
				}
				runs := 0
				s := dedupetest.RunHandler(t.Context(), a.Operation,
					func(context.Context, *dedupe.Operation) (dedupe.Result, error) {
						runs++
						return dedupe.Result{}, nil
					})
				if s.State != store.StateCompleted || runs != 1 {
					t.Errorf("got %v after %d runs, want completed after 1", s.State, runs)
				}
			})
		})
	}
}

// A claim may have been stored even though the worker's context was canceled, so the engine must release it using a
// separate context.
func TestClaimIsWithdrawnWhenContextIsCanceled(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ln := &faultyStore{MapStore: newMapStore()}
		client := newClient(t, ln, dedupe.AtMostOnce(), dedupe.Config{})
		ctx, cancel := context.WithCancel(t.Context())
		ln.FailNext(loseResponse)
		ln.BeforeWrite = func(store.Record) { cancel() }
		if _, err := dedupetest.EngineOf(client).Claim(ctx, request(t, client, key, bodyA)); err == nil {
			t.Fatal("the claim succeeded after its context was canceled")
		}
		if rec := ln.Get(key); rec.State != store.StateRetryable || rec.Retry.Attempt != 0 {
			t.Errorf("the record is %v with attempt %d; want retryable, 0", rec.State, rec.Retry.Attempt)
		}
	})
}

// Withdrawing a claim has a timeout, so that an unresponsive store cannot block the worker.
func TestClaimWithdrawalTimesOutWhenStoreHangs(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ln := &faultyStore{MapStore: newMapStore()}
		ln.SetPersistentFault(dedupetest.Hangs)
		client := newClient(t, ln, dedupe.AtMostOnce(), dedupe.Config{})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		started := time.Now()
		_, err := dedupetest.EngineOf(client).Claim(ctx, request(t, client, key, bodyA))
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want the context's error", err)
		}
		if took := time.Since(started); took > 5*time.Second {
			t.Errorf("gave up after %v", took)
		}
	})
}

func TestClaimRejectsBadRequests(t *testing.T) {
	t.Parallel()
	mapStore := newMapStore()
	client := newClient(t, mapStore, dedupe.AtLeastOnce(), dedupe.Config{})
	good := request(t, client, key, bodyA)
	missing, malformed, undigested := good, good, good
	missing.Key.ID = ""
	malformed.Key.ID = "a\tb"
	undigested.Digest = ""
	for _, c := range []struct {
		name string
		req  engine.ClaimRequest
		want error
	}{
		{"missing key", missing, dedupe.ErrMissingKey},
		{"malformed key", malformed, dedupe.ErrMalformedKey},
		{"no digest", undigested, nil},
	} {
		a, err := dedupetest.EngineOf(client).Claim(t.Context(), c.req)
		if err == nil || a.Operation != nil || c.want != nil && !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, %v; want %v", c.name, a.Outcome, err, c.want)
		}
	}
	if _, err := dedupetest.EngineOf(client).NewJSONClaimRequest(key, "", []byte("no JSON")); !errors.Is(err,
		fingerprint.ErrMalformed) {
		t.Errorf("malformed body: got %v, want %v", err, fingerprint.ErrMalformed)
	}
	if loads, swaps := mapStore.TakeCallCounts(); loads+swaps > 0 {
		t.Errorf("got %d store calls for invalid requests, want none", loads+swaps)
	}
}

// Load treats an expired record as absent, even if it is still stored.
func TestLoadTreatsExpiredRecordAsAbsent(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ln := &faultyStore{MapStore: newMapStore()}
		client := newClient(t, ln, dedupe.AtLeastOnce(), dedupe.Config{Window: time.Hour})
		want := func(state store.State) {
			t.Helper()
			rec, err := engine.FromClient(client).Load(t.Context(), key)
			if err != nil || rec.State != state || rec.Key != key {
				t.Errorf("got %v %v %v, want %v", rec.State, rec.Key, err, state)
			}
		}
		want(store.StateAbsent)
		finish(t, client, key, bodyA)
		want(store.StateCompleted)
		time.Sleep(time.Hour + 11*time.Second)
		want(store.StateAbsent)
		ln.Skew = time.Hour // By the store's clock, the record has not expired yet.
		want(store.StateCompleted)
		ln.SetPersistentFault(loseRequest)
		if _, err := engine.FromClient(client).Load(t.Context(), key); !errors.Is(err, errStore) {
			t.Errorf("got %v, want the store's error", err)
		}
	})
}

func TestClaimIsRepeatedOnlyAfterLookupOfUnknownOutcome(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		outcome outcome.Outcome
		err     error
		isDue   bool
		want    string
	}{
		"claimed":           {outcome.Claimed, nil, true, "claim"},
		"in progress":       {outcome.InProgress, nil, true, "claim"},
		"store error":       {outcome.Unknown, errStore, true, "claim"},
		"lookup is not due": {outcome.Unknown, nil, false, "claim lookup"},
		"lookup is due":     {outcome.Unknown, nil, true, "claim lookup reclaim"},
	} {
		var calls []string
		lookupIfDue := func(context.Context, *engine.ClaimResult) bool {
			calls = append(calls, "lookup")
			return c.isDue
		}
		_, err := engine.ClaimWithLookup(t.Context(), lookupIfDue, func(afterLookup bool) (engine.ClaimResult, error) {
			calls = append(calls, map[bool]string{false: "claim", true: "reclaim"}[afterLookup])
			return engine.ClaimResult{Outcome: c.outcome}, c.err
		})
		if got := strings.Join(calls, " "); got != c.want || !errors.Is(err, c.err) {
			t.Errorf("%s: got %q and %v, want %q and %v", name, got, err, c.want, c.err)
		}
	}
}
