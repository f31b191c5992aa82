package rules_test

import (
	"slices"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/store"
)

var (
	missedPayment  = rules.Payment{Key: store.Key{Tenant: "other", Operation: "pay", ID: "a"}, Step: "pay"}
	missedPayments = []rules.Payment{{Key: store.Key{Operation: "pay", ID: "reversed"}, Step: "pay"}, missedPayment}
	laterPayment   = rules.Payment{Key: store.Key{Operation: "pay", ID: "b"}, Step: "pay"}
)

// markedOutcome returns a run whose unknown outcome names missedPayments, and is reserved for a lookup.
func markedOutcome() *jobRun {
	r := newJobRun()
	r.apply(rules.Claim{
		Owner: "owner", Fingerprint: "digest", Mode: store.RerunUnlessStarted, HandlerKind: store.HandlerCall,
		MaxLatency: time.Minute,
	})
	r.apply(rules.ReleaseClaim{Owner: "owner", Cause: rules.CausePlainError})
	r.now = r.now.Add(2 * time.Hour)
	r.apply(rules.MarkMissed{Owner: "owner", Missed: missedPayments})
	r.apply(rules.Hold{For: time.Minute})
	r.apply(rules.BeginReconcile{Token: "token", Lease: time.Minute})
	return r
}

func TestNotFoundCountsOnlyAfterAMissedPaymentIsFound(t *testing.T) {
	t.Parallel()
	r, notFound := markedOutcome(), rules.Resolve{Token: "token", To: store.StateRetryable}
	for _, ignored := range []rules.MarkMissed{
		{Owner: "owner", Missed: []rules.Payment{laterPayment}},
		{Owner: "owner", Found: laterPayment},
		{Owner: "another attempt", Found: missedPayment},
	} {
		r.apply(ignored)
		basetest.WantEqual(t, "still named", slices.Equal(rules.MissedPayments(r.rec), missedPayments), true)
	}
	basetest.WantEqual(t, "not found", r.apply(notFound), outcome.NotAllowed)
	want := rules.Wait{Cause: rules.CauseBlindLookup, NeedsOperator: true}
	basetest.WantEqual(t, "wait", r.WaitOf(r.rec, r.now), want)

	r.apply(rules.MarkMissed{Owner: "owner", Found: missedPayment, Missed: []rules.Payment{laterPayment}})
	basetest.WantEqual(t, "not found while another is missed", r.apply(notFound), outcome.NotAllowed)
	r.apply(rules.MarkMissed{Owner: "owner", Found: laterPayment})
	basetest.WantEqual(t, "not found", r.apply(notFound), outcome.Applied)
}

func TestMarkEndsWithTheOutcome(t *testing.T) {
	t.Parallel()
	for _, ev := range []rules.Event{
		rules.Resolve{Token: "token", To: store.StateRetryable, StepTookEffect: true, ProviderID: "id"},
		rules.Resolve{Token: "token", To: store.StateCompleted, ProviderID: "id"},
		rules.Resolve{Operator: "ann", To: store.StateRetryable},
		rules.Resolve{Operator: "ann", To: store.StateTerminated},
	} {
		r := markedOutcome()
		if got := r.apply(ev); got != outcome.Applied || r.rec.Reconcile != (store.ReconcileLease{}) {
			t.Errorf("%+v: got %v and %+v, want the outcome settled and no mark", ev, got, r.rec.Reconcile)
		}
	}
}

// Every later release must read this JSON, so a field must never be renamed.
func TestStoredListOfMissedPaymentsOpensWhole(t *testing.T) {
	t.Parallel()
	const stored = `[{"key":{"Tenant":"other","Operation":"pay","ID":"a"},"step":"pay"}]`
	got := rules.MissedPayments(&store.Record{Reconcile: store.ReconcileLease{Missed: stored}})
	basetest.WantEqual(t, "read whole", slices.Equal(got, []rules.Payment{missedPayment}), true)
}
