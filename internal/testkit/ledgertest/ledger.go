// Package ledgertest holds the fixtures that the tests of the ledger share.
package ledgertest

import (
	"context"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/store"
)

// Body is the request of most tests.
const Body = `{"amount":100}`

// Key is the key of most tests.
var Key = dedupe.Key{Tenant: "acme", Operation: "refund", ID: "refund-4711"}

// Request fingerprints body.
func Request(t testing.TB, l *dedupe.Ledger, k dedupe.Key, body string) engine.Request {
	t.Helper()
	req, err := Engine(l).Request(k, []byte(body))
	if err != nil {
		t.Fatalf("request: %v", err)
	}
	return req
}

// Claim claims [Key] for a request with this body.
func Claim(t testing.TB, l *dedupe.Ledger, body string) engine.Answer {
	t.Helper()
	return ClaimKey(t, l, Key, body)
}

// ClaimKey claims k for a request with this body.
func ClaimKey(t testing.TB, l *dedupe.Ledger, k dedupe.Key, body string) engine.Answer {
	t.Helper()
	a, err := Engine(l).Claim(t.Context(), Request(t, l, k, body))
	if err != nil {
		t.Fatalf("claim: %v", err)
	}
	return a
}

// WantOutcome checks the answer to a claim.
func WantOutcome(t testing.TB, a engine.Answer, want dedupe.Outcome) {
	t.Helper()
	if a.Outcome != want {
		t.Fatalf("claim: got %v, want %v; the record is %s", a.Outcome, want, a.Record.State)
	}
	if (a.Operation != nil) != (want == dedupe.OutcomeClaimed) {
		t.Fatalf("claim: outcome %v with operation %v", a.Outcome, a.Operation)
	}
}

// InHandler claims [Key] and runs f as its handler.
func InHandler(t *testing.T, l *dedupe.Ledger, f func(ctx context.Context, op *dedupe.Operation) error) engine.Report {
	t.Helper()
	a := Claim(t, l, Body)
	WantOutcome(t, a, dedupe.OutcomeClaimed)
	return Run(t.Context(), a.Operation, func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
		return dedupe.Result{}, f(ctx, op)
	})
}

// Completing completes [Key] with res. The handler first calls each function of also.
func Completing(t *testing.T, l *dedupe.Ledger, res dedupe.Result, also ...func(*dedupe.Operation)) store.Record {
	t.Helper()
	s := Run(t.Context(), Claim(t, l, Body).Operation,
		func(_ context.Context, op *dedupe.Operation) (dedupe.Result, error) {
			for _, f := range also {
				f(op)
			}
			return res, nil
		})
	if s.State != store.StateCompleted || s.Err != nil {
		t.Fatalf("got %v, %v, want completed", s.State, s.Err)
	}
	return s.Record
}

// LookedAt returns the record as a person sees it before deciding.
func LookedAt(ctx context.Context, l *dedupe.Ledger, key dedupe.Key) store.Record {
	rec, _ := l.Load(ctx, key)
	rec.Key = key
	return rec
}

// Twin returns a ledger with the settings of l on another store.
func Twin(t testing.TB, l *dedupe.Ledger, s store.Store) *dedupe.Ledger {
	t.Helper()
	twin, err := engine.New(s, Engine(l).Config())
	if err != nil {
		t.Fatal(err)
	}
	return (*dedupe.Ledger)(twin)
}
