package outage_test

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

const pace = rules.Pace(time.Minute)

var (
	noon = time.Date(2026, 6, 1, 12, 0, 0, 0, time.UTC)
	key  = store.Key{Operation: "refund", ID: "order-17"}
)

func minute(n int) time.Time { return noon.Add(time.Duration(n) * time.Minute) }

func mustWrite(t *testing.T, rec *store.Record, at time.Time, events ...rules.Event) *store.Record {
	t.Helper()
	r := rules.Rules{Window: rules.DefaultWindow, Lease: time.Minute, MaxClockSkew: 5 * time.Second, MaxAttempts: 5}
	for _, ev := range events {
		d := r.Apply(rec, ev, at)
		if !d.Write {
			t.Fatalf("%+v: got %s (%v), want a write", ev, d.Outcome, d.Err())
		}
		rec = d.Next
	}
	return rec
}

func claimBy(owner string) rules.Claim {
	return rules.Claim{
		Owner: owner, Fingerprint: "digest", Mode: store.RerunUnlessStarted, HandlerKind: store.HandlerCall,
		MaxLatency: 15 * time.Minute,
	}
}

// unknownAtNoon returns a record whose first call ended with an unknown outcome at noon.
func unknownAtNoon(t *testing.T) *store.Record {
	t.Helper()
	return mustWrite(t, &store.Record{Key: key}, noon, claimBy("own"), rules.ReleaseClaim{Owner: "own"})
}

// retryAfterEmptyLookup returns that record as it is being resent, at minute 70.
func retryAfterEmptyLookup(t *testing.T) *store.Record {
	t.Helper()
	return mustWrite(t, unknownAtNoon(t), minute(70),
		rules.BeginReconcile{Token: "LOOKUP", Lease: time.Minute},
		rules.Resolve{Token: "LOOKUP", To: store.StateRetryable},
		claimBy("retry"), rules.StartStep{Owner: "retry", Step: key.Operation})
}

// unconfirmedDecline returns that record after the provider has declined the resend.
func unconfirmedDecline(t *testing.T) *store.Record {
	t.Helper()
	declined := []store.Step{{Name: key.Operation, State: store.StepDeclined, DeclineReason: "no funds"}}
	rec := mustWrite(t, retryAfterEmptyLookup(t), minute(70),
		rules.FailPermanently{Owner: "retry", Reason: "no funds", StepOutcomes: declined})
	if !rules.IsDeclineUnconfirmed(rec) {
		t.Fatalf("got %+v, want an unconfirmed decline", rec)
	}
	return rec
}
