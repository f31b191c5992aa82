package rules_test

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// A record must outlive the claiming worker's key TTL, even if the final write comes from a process that does not know
// that worker's recovery settings.
func TestRecordOutlivesTheLongestKeyTTL(t *testing.T) {
	t.Parallel()
	const keyTTL = 45 * 24 * time.Hour
	other := startState{}.rules()
	sameKey, perStep := other, other
	sameKey.DownstreamKeyTTL = keyTTL
	perStep.LongestStepKeyTTL = keyTTL

	claim := rules.Claim{Owner: "own", Fingerprint: requestA, Mode: store.RerunUnlessStarted}
	start := rules.StartStep{Owner: "own", Step: "charge"}
	release := rules.ReleaseClaim{Owner: "own", Cause: rules.CauseNotCommitted}
	withMessage := rules.Complete{Owner: "own", Result: sending().Result}
	ends := map[string][]rules.Event{
		"completed":                  {rules.Complete{Owner: "own"}},
		"failed":                     {rules.FailPermanently{Owner: "own"}},
		"never retried":              {release},
		"claimed by another version": {release, claim, rules.Complete{Owner: "own"}},
		"messages sent":              {withMessage, rules.MarkOutboxSent{Owner: "own"}},
		"resolved by an operator":    {rules.Resolve{To: store.StateCompleted, Operator: "ann"}},
		"terminated by an operator":  {rules.Resolve{To: store.StateTerminated, Operator: "ann"}},
		"resolved by a reconciler": {
			start,
			rules.BeginReconcile{Token: "rec", Lease: time.Minute},
			rules.Resolve{Token: "rec", To: store.StateRetryable, StepTookEffect: true},
			claim,
			rules.Complete{Owner: "own"},
		},
	}
	for _, worker := range []rules.Rules{sameKey, perStep} {
		for _, before := range []store.Record{{Key: key}, retryable(), retriedImport()} {
			for name, events := range ends {
				rec, now := worker.Apply(&before, claim, noon).Next, noon
				for _, ev := range events {
					now = now.Add(time.Hour)
					rec = other.Apply(rec, ev, now).Next
				}
				if want := now.Add(keyTTL + maxClockSkew); !rec.ExpiresAt.Equal(want) {
					t.Errorf("%s, then %s: got expiry %v, want %v", before.State, name, rec.ExpiresAt, want)
				}
			}
		}
	}
}

func TestExhaustOnlyAffectsRecordsAwaitingRetry(t *testing.T) {
	t.Parallel()
	limits := startState{}.rules()
	exhaust := rules.Exhaust{MessageID: "m"}
	waiting := retryable()
	waiting.UnknownEffect, waiting.ReasonCode = store.UnknownEffectOpen, store.ReasonCrashed
	next := limits.Apply(&waiting, exhaust, noon).Next
	if next.Attention.Reasons != store.AttentionExhausted || next.Retry.ExhaustedMessageID != "m" ||
		next.UnknownEffect != waiting.UnknownEffect || next.ReasonCode != waiting.ReasonCode {
		t.Errorf("got %+v, want a record exhausted by message m, with UnknownEffect and ReasonCode unchanged", next)
	}
	ofRoute := retryable()
	ofRoute.Role = store.RoleAccept
	claimed := limits.Apply(&store.Record{Key: key}, rules.Claim{Owner: "own"}, noon).Next
	for _, rec := range []store.Record{{}, *next, ofRoute, *claimed, unknown(store.NoRerun), completed()} {
		if d := limits.Apply(&rec, exhaust, noon); d.Write {
			t.Errorf("got a write for %+v, want none", rec)
		}
	}
}

func TestExhaustClearsStepRejectedReasonCode(t *testing.T) {
	t.Parallel()
	waiting := retryable()
	waiting.ReasonCode = store.ReasonStepRejected
	if got := mustWrite(t, &waiting, rules.Exhaust{MessageID: "m"}, noon).ReasonCode; got != "" {
		t.Errorf("got reason code %s, want none because the step is no longer being retried", got)
	}
}
