package rules_test

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// retryAfterEmptyLookup returns the record of a Call whose first outcome was unknown, and whose retry is running at
// minute 70.
func retryAfterEmptyLookup(t *testing.T) *store.Record {
	t.Helper()
	rec := lookUp(t, unknownAtNoon(t), rules.Resolve{To: store.StateRetryable}, minute(70))
	rec = mustWrite(t, rec, rules.Claim{
		Owner: "retry", Fingerprint: requestA, Mode: store.RerunUnlessStarted, HandlerKind: store.HandlerCall,
		MaxLatency: maxLatency,
	}, minute(70))
	return mustWrite(t, rec, rules.StartStep{Owner: "retry", Step: key.Operation}, minute(70))
}

func lookUp(t *testing.T, rec *store.Record, result rules.Resolve, at time.Time) *store.Record {
	t.Helper()
	result.Token = "LOOKUP"
	return mustWrite(t, mustWrite(t, rec, rules.BeginReconcile{Token: "LOOKUP", Lease: time.Minute}, at), result, at)
}

func declineOfRetry() rules.FailPermanently {
	return rules.FailPermanently{Owner: "retry", Reason: "closed", StepOutcomes: []store.Step{
		{Name: key.Operation, State: store.StepDeclined, DeclineReason: "closed"},
	}}
}

func unconfirmedDecline(t *testing.T) *store.Record {
	t.Helper()
	return mustWrite(t, retryAfterEmptyLookup(t), declineOfRetry(), minute(70))
}

func mayBeLookedUp(rec *store.Record) bool {
	return startState{}.rules().Apply(rec, rules.BeginReconcile{Token: "LOOKUP", Lease: time.Minute}, minute(200)).Write
}

func TestWhichDeclinesALookupMayConfirm(t *testing.T) {
	t.Parallel()
	type record = *store.Record
	type event = *rules.FailPermanently
	for name, c := range map[string]struct {
		edit func(record, event)
		want bool
	}{
		"a listed code":          {func(record, event) {}, true},
		"only the HTTP status":   {func(_ record, e event) { e.Guessed = true }, false},
		"the step gave up":       {func(_ record, e event) { e.GivesUp = true }, false},
		"an operator's decision": {func(r record, _ event) { r.DecidedAt = minute(69) }, false},
		"an operator's restart":  {func(r record, _ event) { r.Retry.Restarts = 1 }, false},
		"an ordered message":     {func(r record, _ event) { r.Recovery.QueuedFor = time.Millisecond }, false},
		"SameKey":                {func(r record, _ event) { r.Recovery.Mode = store.Rerun }, false},
		"a step under SameKey":   {func(r record, _ event) { r.Downstream.KeyExpiresAt = minute(600) }, false},
		"AtMostOnce":             {func(r record, _ event) { r.Recovery.Mode = store.NoRerun }, false},
		"an error outside a step": {
			func(r record, e event) { r.Steps[0].State, e.StepOutcomes = store.StepUnknown, nil }, false,
		},
	} {
		rec, decline := retryAfterEmptyLookup(t), declineOfRetry()
		c.edit(rec, &decline)
		rec = mustWrite(t, rec, decline, minute(70))
		confirms := rec.AwaitsLookup() && mayBeLookedUp(rec)
		if confirms != c.want || rules.StateAsWritten(rec) != rules.StateUnknown {
			t.Errorf("%s: got %+v, want an unknown outcome that awaits a lookup: %v", name, rec, c.want)
		}
	}
}

func TestVersionThatIgnoresTheReasonCodeLeavesTheDeclineToAnOperator(t *testing.T) {
	t.Parallel()
	rec := unconfirmedDecline(t)
	if rec.ReasonCode != "decline_unconfirmed" {
		t.Errorf("got the reason code %q, but its value is part of the storage format", rec.ReasonCode)
	}
	rec = mustWrite(t, rec, rules.Hold{ResendAt: minute(133)}, minute(73))
	if rec.ReasonCode = ""; mayBeLookedUp(rec) || rec.Downstream.KeyExpiresAt.After(minute(70)) {
		t.Errorf("got %+v, which such a version would look up and resend", rec)
	}
}

func TestRepeatedReportOfADeclineKeepsItsWait(t *testing.T) {
	t.Parallel()
	rec := mustWrite(t, unconfirmedDecline(t), rules.Hold{ResendAt: minute(133)}, minute(73))
	if d := (startState{}).rules().Apply(rec, declineOfRetry(), minute(74)); d.Write {
		t.Errorf("got %+v, want no write", d.Next)
	}
}

func TestDeclineStandsIfTheLookupFindsNothing(t *testing.T) {
	t.Parallel()
	rec := lookUp(t, unconfirmedDecline(t), rules.Resolve{To: store.StateRetryable}, minute(200))
	if step := rec.Steps[0]; step.State != store.StepDeclined || step.DeclineReason != "closed" ||
		rules.MayHaveEffect(rec) || rec.State != store.StateRetryable || rec.Retry.Attempt != 1 ||
		!rec.Downstream.KeyExpiresAt.IsZero() {
		t.Errorf("got %+v, want a stored decline, no doubt, and an attempt given back", rec)
	}
}

func TestOnlyAnOperatorMayRecordThatADeclinedStepWasPaid(t *testing.T) {
	t.Parallel()
	for _, found := range []rules.Resolve{
		{To: store.StateRetryable, StepTookEffect: true, ProviderID: "re_1"},
		{To: store.StateCompleted, ProviderID: "re_1"},
	} {
		rec := lookUp(t, unconfirmedDecline(t), found, minute(200))
		if rec.State != store.StateUnknown || rec.Partial() || rec.AwaitsLookup() || mayBeLookedUp(rec) {
			t.Errorf("got %+v, want an unknown outcome that is left to an operator", rec)
		}
		found.Operator = "ann"
		for _, rec := range []*store.Record{rec, unconfirmedDecline(t)} {
			if step := mustWrite(t, rec, found, minute(201)).Steps[0]; step.State != store.StepCompleted {
				t.Errorf("got %+v, want the step that the operator completed", step)
			}
		}
	}
}
