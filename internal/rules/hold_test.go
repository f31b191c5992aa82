package rules_test

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

func minute(n int) time.Time { return in(time.Duration(n) * time.Minute) }

// unknownAtNoon returns a record whose first call ended with an unknown outcome at noon.
func unknownAtNoon(t *testing.T) *store.Record {
	t.Helper()
	return mustWrite(t, callUnderLookup(t), rules.ReleaseClaim{Owner: "own"}, noon)
}

func TestHoldIsALeaseThatAnyReconcilerOrOperatorCanEnd(t *testing.T) {
	t.Parallel()
	r, at := startState{}.rules(), minute(20)
	leased := mustWrite(t, unknownAtNoon(t), rules.BeginReconcile{Token: "A", Lease: time.Minute}, at)
	if d := r.Apply(leased, rules.Hold{For: time.Minute}, at); d.Outcome != outcome.NotAllowed {
		t.Errorf("got %s, want another reconciler's lookup to be left alone", d.Outcome)
	}
	held := mustWrite(t, leased, rules.Hold{Token: "A", For: 5 * time.Minute}, at)
	if want := (store.ReconcileLease{Owner: "hold", Until: minute(25)}); held.Reconcile != want || !rules.IsHeld(held) {
		t.Errorf("got %+v, want %+v", held.Reconcile, want)
	}
	if d := r.Apply(held, rules.Resolve{Token: "A", To: store.StateRetryable}, at); d.Write {
		t.Error("the lookup that was held could still allow a retry")
	}
	for _, ev := range []rules.Event{rules.BeginReconcile{Token: "B"}, operatorSays(store.StateRetryable)} {
		if rules.IsHeld(mustWrite(t, held, ev, at)) {
			t.Errorf("the record is still held after %s", ev.Name())
		}
	}
}

func TestPaceShrinksOnlyIfLeaseAndMaxLatencyAreBothShort(t *testing.T) {
	t.Parallel()
	for settings, want := range map[[2]time.Duration]time.Duration{
		{time.Minute, 100 * time.Millisecond}: time.Minute,
		{3 * time.Second, 2 * time.Minute}:    time.Minute,
		{10 * time.Second, 5 * time.Second}:   time.Minute,
		{3 * time.Second, 3 * time.Second}:    300 * time.Millisecond,
	} {
		if got := rules.PaceOf(settings[0], settings[1]).Minutes(1).Round(time.Millisecond); got != want {
			t.Errorf("%v: got %v, want %v", settings, got, want)
		}
	}
}
