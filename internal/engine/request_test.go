package engine_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/fingerprint"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
)

func TestKEY06_TenantsDoNotMeet(t *testing.T) {
	t.Parallel()
	reg := newRegister()
	l := newLedger(t, reg, ledgertest.Marked(), dedupe.Config{})
	other := key
	other.Tenant = "globex"
	finish(t, l, key, bodyA)
	for _, body := range []string{bodyA, bodyB} {
		a := claimKey(t, l, other, body)
		wantOutcome(t, a, dedupe.OutcomeClaimed)
		if a.Record.Result != nil {
			t.Errorf("one tenant sees another's result: %+v", a.Record)
		}
		ledgertest.Run(t.Context(), a.Operation, returning(errors.New("again")))
		reg.Put(store.Record{Key: other})
	}
}

func TestKEY08_OneEventForSeveralOperations(t *testing.T) {
	t.Parallel()
	l := newLedger(t, newRegister(), ledgertest.Marked(), dedupe.Config{})
	charge, mail := key, key
	charge.Operation, mail.Operation = "charge", "mail"
	a := claimKey(t, l, mail, bodyA)
	ledgertest.Run(t.Context(), a.Operation, returning(dedupe.Permanent(errors.New("no such address"))))
	finish(t, l, charge, bodyA)
	wantOutcome(t, claimKey(t, l, charge, bodyA), dedupe.OutcomeReplay)
	wantOutcome(t, claimKey(t, l, mail, bodyA), dedupe.OutcomeFailed)
}

// Another delivery of one intent carries the same key; what else differs about the message does not count.
func TestKEY14_RepublishedIntentIsADuplicate(t *testing.T) {
	t.Parallel()
	l := newLedger(t, newRegister(), ledgertest.Marked(), dedupe.Config{})
	finish(t, l, key, bodyA)
	wantOutcome(t, claim(t, l, ` { "amount" : 1e2 } `), dedupe.OutcomeReplay)
	keyless := key
	keyless.ID = ""
	if _, err := ledgertest.Engine(l).Claim(t.Context(), request(t, l, keyless, bodyA)); !errors.Is(err,
		dedupe.ErrMissingKey) {
		t.Errorf("without a key: got %v, want %v", err, dedupe.ErrMissingKey)
	}
}

func TestFPR16_VolatileFieldsDoNotCount(t *testing.T) {
	t.Parallel()
	first := `{"amount":1,"sent_at":"10:00","items":[{"id":1,"updated":1}]}`
	again := `{"amount":1,"sent_at":"10:05","items":[{"id":1,"updated":2}]}`
	changed := `{"amount":2,"sent_at":"10:00","items":[{"id":1,"updated":1}]}`
	strict := newLedger(t, newRegister(), dedupe.AtLeastOnce(), dedupe.Config{})
	finish(t, strict, key, first)
	wantOutcome(t, claim(t, strict, again), dedupe.OutcomeMismatch)

	l := newLedger(t, newRegister(), dedupe.AtLeastOnce(), dedupe.Config{
		Fingerprint: fingerprint.Config{Volatile: []string{"/sent_at", "/items/*/updated", "/nothing"}},
	})
	finish(t, l, key, first)
	wantOutcome(t, claim(t, l, again), dedupe.OutcomeReplay)
	wantOutcome(t, claim(t, l, changed), dedupe.OutcomeMismatch)
}

func TestFPR17_OnlyThePayloadCounts(t *testing.T) {
	t.Parallel()
	l := newLedger(t, newRegister(), dedupe.AtLeastOnce(), dedupe.Config{
		Fingerprint: fingerprint.Config{Select: "/payload"},
	})
	finish(t, l, key, `{"id":1,"payload":{"amount":1}}`)
	wantOutcome(t, claim(t, l, `{"id":2,"payload":{"amount":1}}`), dedupe.OutcomeReplay)
	wantOutcome(t, claim(t, l, `{"id":2,"payload":{"amount":2}}`), dedupe.OutcomeMismatch)
	if _, err := ledgertest.Engine(l).Request(key, []byte(`{"id":3}`)); !errors.Is(err, fingerprint.ErrMalformed) {
		t.Errorf("a body without the payload: got %v, want %v", err, fingerprint.ErrMalformed)
	}
}

// A corrected request under the same key is refused loudly, and there is a way forward, once.
func TestFPR19_CorrectedRequestHasAWayIn(t *testing.T) {
	t.Parallel()
	l := newLedger(t, newRegister(), ledgertest.Marked(), dedupe.Config{})
	inHandler(t, l, func(context.Context, *dedupe.Operation) error {
		return dedupe.NotCommitted(errors.New("the amount is too high"))
	})
	wantOutcome(t, claim(t, l, bodyB), dedupe.OutcomeMismatch)
	ledgertest.Terminate(t, l, key)
	wantOutcome(t, claim(t, l, bodyA), dedupe.OutcomeFailed)
	wantOutcome(t, claim(t, l, bodyB), dedupe.OutcomeMismatch)
	fresh := key
	fresh.ID = "refund-4711-corrected"
	finish(t, l, fresh, bodyB)
	wantOutcome(t, claimKey(t, l, fresh, bodyB), dedupe.OutcomeReplay)
}

// A change of the rules makes no false mismatch, and the stored digest stays: downstream keys contain it.
func TestOlderSchemesAreStillRecognised(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		reg := newRegister()
		older := fingerprint.Config{Version: "1"}
		newer := fingerprint.Config{Version: "2", Volatile: []string{"/sent_at"}, Previous: []fingerprint.Config{older}}
		before := newLedger(t, reg, dedupe.AtLeastOnce(), dedupe.Config{Fingerprint: older})
		after := newLedger(t, reg, dedupe.AtLeastOnce(), dedupe.Config{Fingerprint: newer})
		a := claim(t, before, bodyA)
		stored := reg.Get(key).Fingerprint
		first, err := finishStep(t.Context(), a.Operation, "charge")
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(66 * time.Second)
		wantOutcome(t, claim(t, after, bodyB), dedupe.OutcomeMismatch)
		b := claim(t, after, bodyA)
		wantOutcome(t, b, dedupe.OutcomeClaimed)
		again, err := finishStep(t.Context(), b.Operation, "charge")
		if err != nil || again != first || reg.Get(key).Fingerprint != stored {
			t.Errorf("the downstream key changed with the rules: %v %v, %v", first, again, err)
		}

		// The other way round, in a rolling deploy: the older worker cannot tell, and must not guess.
		other := key
		other.ID = "other"
		finish(t, after, other, bodyA)
		_, err = ledgertest.Engine(before).Claim(t.Context(), request(t, before, other, bodyA))
		if !errors.Is(err, store.ErrNewerSchema) {
			t.Errorf("got %v, want %v", err, store.ErrNewerSchema)
		}
		_, err = ledgertest.Engine(before).Claim(t.Context(),
			engine.Request{Key: other, Digest: request(t, before, other, bodyA).Digest})
		if !errors.Is(err, store.ErrNewerSchema) {
			t.Errorf("without the body: got %v, want %v", err, store.ErrNewerSchema)
		}
	})
}
