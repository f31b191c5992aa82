package rules_test

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

const keyLifetime = 24 * time.Hour

// A keyHistory applies events to one record, whose only step "pay" relies on its downstream key.
type keyHistory struct {
	t     *testing.T
	rules rules.Rules
	mode  store.RecoveryMode
	rec   store.Record
	now   time.Time
}

// forEachKeyedRecovery runs f for dedupe.SameKey and for reconcile.SameKey.
func forEachKeyedRecovery(t *testing.T, f func(h *keyHistory)) {
	t.Helper()
	for _, mode := range []store.RecoveryMode{store.Rerun, store.RerunUnlessStarted} {
		t.Run(mode.String(), func(t *testing.T) {
			h := &keyHistory{t: t, rules: startState{}.rules(), mode: mode, rec: store.Record{Key: key}, now: noon}
			if mode == store.Rerun {
				h.rules.DownstreamKeyTTL = keyLifetime
			}
			f(h)
		})
	}
}

func (h *keyHistory) apply(ev rules.Event, want outcome.Outcome) {
	h.t.Helper()
	d := h.rules.Apply(&h.rec, ev, h.now)
	if d.Outcome != want {
		h.t.Fatalf("%s: got %v (%s), want %v", ev.Name(), d.Outcome, d.RejectReason, want)
	}
	h.rec = *d.Next
}

// attempt claims the record after the given time, and sends a request that ends in the given state.
func (h *keyHistory) attempt(after time.Duration, ends store.StepState) {
	h.t.Helper()
	h.now = h.now.Add(after)
	h.apply(rules.Claim{Owner: "own", Fingerprint: requestA, Mode: h.mode, HandlerKind: store.HandlerSteps},
		outcome.Claimed)
	h.apply(rules.StartStep{Owner: "own", Step: "pay", KeyTTL: keyLifetime}, outcome.Applied)
	release := rules.ReleaseClaim{Owner: "own", StepOutcomes: []store.Step{{Name: "pay", State: ends}}}
	h.apply(release, outcome.Applied)
}

func (h *keyHistory) allowRetry(after time.Duration) {
	h.t.Helper()
	h.now = h.now.Add(after)
	h.apply(byOverride(rules.ActionAllowRetry), outcome.Applied)
}

// wantLifetimeFrom checks the stored expiry, which the tools and older workers read too.
func (h *keyHistory) wantLifetimeFrom(start time.Time) {
	h.t.Helper()
	if got, want := h.rec.Downstream.KeyExpiresAt, rules.KeyExpiry(start, keyLifetime); !got.Equal(want) {
		h.t.Errorf("got the key's expiry %v, want %v", got, want)
	}
}

func TestKeyLifetimeCountsFromARequestWithoutEffect(t *testing.T) {
	t.Parallel()
	forEachKeyedRecovery(t, func(h *keyHistory) {
		h.attempt(0, store.StepNotStarted)
		h.attempt(22*time.Hour, store.StepStarted)
		h.wantLifetimeFrom(noon)
	})
}

func TestAllowingARetryDoesNotExtendTheLifetimeOfAnUnchangedKey(t *testing.T) {
	t.Parallel()
	for _, wait := range []time.Duration{22 * time.Hour, 3 * keyLifetime} { // The allowed attempt runs in both cases.
		forEachKeyedRecovery(t, func(h *keyHistory) {
			h.attempt(0, store.StepStarted)
			h.allowRetry(wait)
			h.attempt(0, store.StepStarted)
			h.wantLifetimeFrom(noon)
		})
	}
}

func TestClaimAfterTheKeysLifetimeNeedsAnOperator(t *testing.T) {
	t.Parallel()
	timedOut := with(retryable(), inMode(store.Rerun), inDoubt, keyed)
	restarted := func(r *store.Record) { r.CreatedAt, r.Retry.Restarts = ago(keyLifetime), 1 }
	r := startState{}.rules()
	r.DownstreamKeyTTL = keyLifetime
	for name, rec := range map[string]store.Record{ // In each case, the stored expiry is too late.
		"a timeout":           with(timedOut, tried(keyLifetime)),
		"a crash":             with(leaseExpired(store.Rerun), keyed, tried(keyLifetime)),
		"an operator's retry": with(timedOut, restarted),
	} {
		d := r.Apply(&rec, rules.Claim{Owner: "new", Fingerprint: requestA, Mode: store.Rerun}, noon)
		if d.Outcome != outcome.Unknown || d.Next.ReasonCode != store.ReasonKeyExpired {
			t.Errorf("after %s: got %v with the code %q, want key_expired", name, d.Outcome, d.Next.ReasonCode)
		}
	}
}

func TestNewKeyHasANewLifetime(t *testing.T) {
	t.Parallel()
	forEachKeyedRecovery(t, func(h *keyHistory) {
		h.attempt(0, store.StepNotStarted)
		h.allowRetry(22 * time.Hour)
		h.attempt(time.Hour, store.StepStarted)
		h.wantLifetimeFrom(h.now)
	})
}

func TestKeysSkippedAfterAnImportDoNotHideAnUnchangedKey(t *testing.T) {
	t.Parallel()
	forEachKeyedRecovery(t, func(h *keyHistory) {
		h.rec = retriedImport()
		h.attempt(0, store.StepStarted)
		h.wantLifetimeFrom(noon)
		h.allowRetry(time.Hour)
		h.attempt(0, store.StepStarted)
		h.wantLifetimeFrom(h.rec.CreatedAt)
	})
}

func TestStricterRecoveryDoesNotRepeatAnAttemptUnderAtLeastOnce(t *testing.T) {
	t.Parallel()
	timedOut := with(retryable(), inMode(store.Rerun), inDoubt)
	for name, c := range map[string]struct {
		rec     store.Record
		inDoubt bool
	}{
		"a timeout":              {timedOut, true},
		"a job's timeout":        {with(timedOut, repeatableJob), true},
		"a timeout in a step":    {having(timedOut, "pay unknown"), true},
		"a crash":                {leaseExpired(store.Rerun), true},
		"no effect":              {with(retryable(), inMode(store.Rerun)), false},
		"an operator's decision": {with(timedOut, resolvedDoubt), false},
		"a crashed transaction":  {with(leaseExpired(store.Rerun), transactional), false},
	} {
		for recovery, mode := range map[string]store.RecoveryMode{
			"AtLeastOnce": store.Rerun, "SameKey": store.Rerun,
			"Lookup": store.RerunUnlessStarted, "AtMostOnce": store.NoRerun,
		} {
			r := startState{}.rules()
			if recovery == "SameKey" {
				r.DownstreamKeyTTL = keyLifetime
			}
			d := r.Apply(&c.rec, rules.Claim{Owner: "new", Fingerprint: requestA, Mode: mode}, noon)
			stopped := d.Outcome == outcome.Unknown && d.Next.ReasonCode == store.ReasonUnprotectedAttempt &&
				!d.Next.AwaitsLookup()
			want := c.inDoubt && recovery != "AtLeastOnce"
			if stopped != want || !want && d.Outcome != outcome.Claimed {
				t.Errorf("%s after %s: got %v, want an operator: %t", recovery, name, d.Outcome, want)
			}
		}
	}
}
