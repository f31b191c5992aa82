package rules_test

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

const maxLatency = 15 * time.Minute

func operatorSays(to store.State) rules.Resolve {
	return rules.Resolve{To: to, Operator: "ann", NewOwner: "ops"}
}

// mustWrite applies ev to rec and returns the updated record. It fails the test if ev does not cause a write.
func mustWrite(t *testing.T, rec *store.Record, ev rules.Event, at time.Time) *store.Record {
	t.Helper()
	d := startState{}.rules().Apply(rec, ev, at)
	if !d.Write {
		t.Fatalf("%+v: got %s (%v), want a write", ev, d.Outcome, d.Err())
	}
	return d.Next
}

// callUnderLookup returns the record of a Call that uses the Lookup recovery and started its step at noon.
func callUnderLookup(t *testing.T) *store.Record {
	t.Helper()
	return mustWrite(t, &store.Record{Key: key}, rules.Claim{
		Owner: "own", Fingerprint: requestA, Mode: store.RerunUnlessStarted, HandlerKind: store.HandlerCall,
		MaxLatency: maxLatency,
	}, noon)
}

func TestRetryIsAllowedOnlyAfterMaxLatency(t *testing.T) {
	t.Parallel()
	crashed := callUnderLookup(t)
	for name, c := range map[string]struct {
		rec  *store.Record
		from time.Duration
	}{
		"crashed":       {crashed, lease},
		"renewed":       {mustWrite(t, crashed, rules.RenewLease{Owner: "own"}, in(time.Second)), lease + time.Second},
		"timed out":     {mustWrite(t, crashed, rules.MarkUnknown{Owner: "own"}, noon), lease},
		"reported late": {mustWrite(t, crashed, rules.MarkUnknown{Owner: "own"}, in(3*lease)), 3 * lease},
		"terminated":    {mustWrite(t, crashed, operatorSays(store.StateTerminated), in(3*lease)), lease},
	} {
		retries := []rules.Event{byOverride(rules.ActionAllowRetry)}
		if !c.rec.Terminal() {
			retries = append(retries, operatorSays(store.StateRetryable))
		}
		due := in(c.from + maxLatency + maxClockSkew)
		for _, retry := range retries {
			d := startState{}.rules().Apply(c.rec, retry, due)
			if d.Outcome != outcome.NotAllowed || !d.RetryAt.Equal(due) {
				t.Errorf("%s, %s: got %s until %v, want a rejection until %v",
					name, retry.Name(), d.Outcome, d.RetryAt, due)
			}
			next := mustWrite(t, c.rec, retry, due.Add(time.Millisecond))
			if _, kept := next.InterruptedStep(); !kept || next.Downstream.KeyEpoch != 0 {
				t.Errorf("%s, %s: got %+v, want the same step and keys", name, retry.Name(), next)
			}
		}
	}
}

func TestEarlyTerminationNeedsAttentionUntilTheOutcomeIsKnown(t *testing.T) {
	t.Parallel()
	early, terminate := in(3*lease), operatorSays(store.StateTerminated)
	stopped := mustWrite(t, callUnderLookup(t), terminate, early)
	if !stopped.Terminal() || !stopped.HasUnknownOutcome() ||
		!stopped.MayNeedAttention() || !stopped.ExpiresAt.IsZero() {
		t.Fatalf("got %+v, want a terminal record that has an unknown outcome, needs attention and never expires",
			stopped)
	}
	if d := (startState{}).rules().Apply(stopped, terminate, early); d.Write {
		t.Errorf("a second early termination: got %+v, want no write", d.Next)
	}
	found := operatorSays(store.StateRetryable)
	found.StepTookEffect = true
	paid := []store.Step{{Name: key.Operation, State: store.StepCompleted}}
	for name, c := range map[string]struct {
		event rules.Event
		at    time.Time
		want  rules.State
	}{
		"not found after waiting": {terminate, in(time.Hour), rules.StateTerminated},
		"found":                   {operatorSays(store.StateCompleted), early, rules.StateCompleted},
		"step found":              {found, early, rules.StatePartial},
		"worker reports the step": {rules.MarkUnknown{Owner: "own", StepOutcomes: paid}, early, rules.StatePartial},
	} {
		next := mustWrite(t, stopped, c.event, c.at)
		if rules.StateOf(next, c.at) != c.want || next.HasUnknownOutcome() ||
			next.MayNeedAttention() || next.ExpiresAt.IsZero() {
			t.Errorf("%s: got %+v, want a %s record that expires and does not need attention", name, next, c.want)
		}
	}
}

func TestReconcilerDoesNotWaitForTheStoredMaxLatency(t *testing.T) {
	t.Parallel()
	early := in(3 * lease)
	leased := mustWrite(t, callUnderLookup(t), rules.BeginReconcile{Token: "rec", Lease: lease}, early)
	retry := mustWrite(t, leased, rules.Resolve{Token: "rec", To: store.StateRetryable}, early)
	corrected := rules.Claim{Owner: "new", Fingerprint: requestA, HandlerKind: store.HandlerCall, MaxLatency: lease}
	if got := mustWrite(t, retry, corrected, early).Recovery.MaxLatency; got != lease {
		t.Errorf("the next claim stored MaxLatency %v, want its configured value %v", got, lease)
	}
}

func TestConfirmedTerminationRecordsOperatorTimeAndReason(t *testing.T) {
	t.Parallel()
	stopped := mustWrite(t, callUnderLookup(t), operatorSays(store.StateTerminated), in(3*lease))
	confirm := rules.Resolve{To: store.StateTerminated, Operator: "bob", Reason: "paid by check"}
	got := mustWrite(t, stopped, confirm, in(time.Hour))
	if got.EndedBy != "bob" || got.Reason != confirm.Reason || !got.EndedAt.Equal(in(time.Hour)) {
		t.Errorf("got %s, %q at %v, want bob's decision", got.EndedBy, got.Reason, got.EndedAt)
	}
}

func TestReconcilerCorrectsStoredMaxLatencyOnlyWhenSafe(t *testing.T) {
	t.Parallel()
	running := callUnderLookup(t)
	timedOut := mustWrite(t, running, rules.MarkUnknown{Owner: "own"}, noon)
	older, newer := in(-time.Hour), in(time.Second)
	for name, c := range map[string]struct {
		rec    *store.Record
		event  rules.BeginReconcile
		writes bool
	}{
		"older process raises it": {timedOut, rules.BeginReconcile{MaxLatency: time.Hour, RunningSince: older}, true},
		"newer process lowers it": {timedOut, rules.BeginReconcile{MaxLatency: lease, RunningSince: newer}, true},
		"older process lowers it": {timedOut, rules.BeginReconcile{MaxLatency: lease, RunningSince: older}, false},
		"equal after truncation":  {timedOut, rules.BeginReconcile{MaxLatency: maxLatency + time.Microsecond}, false},
		"different group":         {timedOut, rules.BeginReconcile{MaxLatency: time.Hour, ReconcileGroup: "b"}, false},
		"owner is still alive":    {running, rules.BeginReconcile{MaxLatency: time.Hour}, false},
	} {
		if d := (startState{}).rules().Apply(c.rec, c.event, newer); d.Write != c.writes {
			t.Errorf("%s: got %s (%v), want a write: %v", name, d.Outcome, d.Err(), c.writes)
		}
	}
}
