package engine_test

import (
	"context"
	"errors"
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

func TestTenantsAreIsolated(t *testing.T) {
	t.Parallel()
	mapStore := newMapStore()
	client := newClient(t, mapStore, dedupetest.RecoveryWithoutLookups(), dedupe.Config{})
	other := key
	other.Tenant = "globex"
	finish(t, client, key, bodyA)
	for _, body := range []string{bodyA, bodyB} {
		a := claimKey(t, client, other, body)
		wantOutcome(t, a, outcome.Claimed)
		if a.Record.Result != nil {
			t.Errorf("one tenant sees another's result: %+v", a.Record)
		}
		dedupetest.RunHandler(t.Context(), a.Operation, returning(errors.New("again")))
		mapStore.Put(store.Record{Key: other})
	}
}

func TestOperationsWithSameIDAreIndependent(t *testing.T) {
	t.Parallel()
	client := newClient(t, newMapStore(), dedupetest.RecoveryWithoutLookups(), dedupe.Config{})
	charge, mail := key, key
	charge.Operation, mail.Operation = "charge", "mail"
	a := claimKey(t, client, mail, bodyA)
	dedupetest.RunHandler(t.Context(), a.Operation, returning(dedupe.Permanent(errors.New("no such address"))))
	finish(t, client, charge, bodyA)
	wantOutcome(t, claimKey(t, client, charge, bodyA), outcome.Skipped)
	wantOutcome(t, claimKey(t, client, mail, bodyA), outcome.Failed)
}

// A republished request has the same idempotency key, so it is a duplicate even if its JSON is formatted differently.
func TestRepublishedRequestIsADuplicate(t *testing.T) {
	t.Parallel()
	client := newClient(t, newMapStore(), dedupetest.RecoveryWithoutLookups(), dedupe.Config{})
	finish(t, client, key, bodyA)
	wantOutcome(t, claim(t, client, ` { "amount" : 1e2 } `), outcome.Skipped)
	keyless := key
	keyless.ID = ""
	if _, err := dedupetest.EngineOf(client).Claim(t.Context(), request(t, client, keyless, bodyA)); !errors.Is(err,
		dedupe.ErrMissingKey) {
		t.Errorf("without a key: got %v, want %v", err, dedupe.ErrMissingKey)
	}
}

func TestFingerprintIgnoresVolatileFields(t *testing.T) {
	t.Parallel()
	first := `{"amount":1,"sent_at":"10:00","items":[{"id":1,"updated":1}]}`
	again := `{"amount":1,"sent_at":"10:05","items":[{"id":1,"updated":2}]}`
	changed := `{"amount":2,"sent_at":"10:00","items":[{"id":1,"updated":1}]}`
	strict := newClient(t, newMapStore(), dedupe.AtLeastOnce(), dedupe.Config{})
	finish(t, strict, key, first)
	wantOutcome(t, claim(t, strict, again), outcome.KeyReuse)

	client := newClient(t, newMapStore(), dedupe.AtLeastOnce(), dedupe.Config{
		Fingerprint: fingerprint.Config{Volatile: []string{"/sent_at", "/items/*/updated", "/nothing"}},
	})
	finish(t, client, key, first)
	wantOutcome(t, claim(t, client, again), outcome.Skipped)
	wantOutcome(t, claim(t, client, changed), outcome.KeyReuse)
}

// Reported elsewhere: hashing the envelope's id made retries fail.
// https://github.com/Universal-Commerce-Protocol/ucp/pull/782
func TestFingerprintCoversOnlySelectedPayload(t *testing.T) {
	t.Parallel()
	client := newClient(t, newMapStore(), dedupe.AtLeastOnce(), dedupe.Config{
		Fingerprint: fingerprint.Config{Select: "/payload"},
	})
	finish(t, client, key, `{"id":1,"payload":{"amount":1}}`)
	wantOutcome(t, claim(t, client, `{"id":2,"payload":{"amount":1}}`), outcome.Skipped)
	wantOutcome(t, claim(t, client, `{"id":2,"payload":{"amount":2}}`), outcome.KeyReuse)
	if _, err := dedupetest.EngineOf(client).NewClaimRequest(key, []byte(`{"id":3}`)); !errors.Is(err,
		fingerprint.ErrMalformed) {
		t.Errorf("a body without the payload: got %v, want %v", err, fingerprint.ErrMalformed)
	}
}

// A corrected request that reuses the original key is rejected as key reuse. Under a new key, it runs exactly once.
func TestCorrectedRequestRequiresNewKey(t *testing.T) {
	t.Parallel()
	client := newClient(t, newMapStore(), dedupetest.RecoveryWithoutLookups(), dedupe.Config{})
	inHandler(t, client, func(context.Context, *dedupe.Operation) error {
		return dedupe.NotCommitted(errors.New("the amount is too high"))
	})
	wantOutcome(t, claim(t, client, bodyB), outcome.KeyReuse)
	dedupetest.TerminateAsOperator(t, client, key)
	wantOutcome(t, claim(t, client, bodyA), outcome.Terminated)
	wantOutcome(t, claim(t, client, bodyB), outcome.KeyReuse)
	fresh := key
	fresh.ID = "refund-4711-corrected"
	finish(t, client, fresh, bodyB)
	wantOutcome(t, claimKey(t, client, fresh, bodyB), outcome.Skipped)
}

// Changing the fingerprint rules must not cause false reports of key reuse. The stored digest must not change either,
// because downstream keys are derived from it.
func TestOlderSchemesAreStillRecognized(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		mapStore := newMapStore()
		older := fingerprint.Config{Version: "1"}
		newer := fingerprint.Config{Version: "2", Volatile: []string{"/sent_at"}, Previous: []fingerprint.Config{older}}
		before := newClient(t, mapStore, dedupe.AtLeastOnce(), dedupe.Config{Fingerprint: older})
		after := newClient(t, mapStore, dedupe.AtLeastOnce(), dedupe.Config{Fingerprint: newer})
		a := claim(t, before, bodyA)
		stored := mapStore.Get(key).Fingerprint
		first, err := completeStep(t.Context(), a.Operation, "charge")
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(66 * time.Second)
		wantOutcome(t, claim(t, after, bodyB), outcome.KeyReuse)
		b := claim(t, after, bodyA)
		wantOutcome(t, b, outcome.Claimed)
		again, err := completeStep(t.Context(), b.Operation, "charge")
		if err != nil || again != first || mapStore.Get(key).Fingerprint != stored {
			t.Errorf("new fingerprint rules changed the downstream key: was %v, got %v, %v", first, again, err)
		}

		// In a rolling deploy, an old worker may also see a record written under the new rules. It cannot compare the
		// fingerprints, so it must fail rather than guess.
		other := key
		other.ID = "other"
		finish(t, after, other, bodyA)
		_, err = dedupetest.EngineOf(before).Claim(t.Context(), request(t, before, other, bodyA))
		if !errors.Is(err, store.ErrNewerSchema) {
			t.Errorf("got %v, want %v", err, store.ErrNewerSchema)
		}
		_, err = dedupetest.EngineOf(before).Claim(t.Context(),
			engine.ClaimRequest{Key: other, Digest: request(t, before, other, bodyA).Digest})
		if !errors.Is(err, store.ErrNewerSchema) {
			t.Errorf("without the body: got %v, want %v", err, store.ErrNewerSchema)
		}
	})
}
