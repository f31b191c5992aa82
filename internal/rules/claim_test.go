package rules_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/admin"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
	records "github.com/claimonce/claimonce/store/memory"
)

// An unanswered claim is given back. Even if its write lands, nobody waits for a handler that never started.
func TestClaimWithdrawn(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name   string
		first  store.Record // what is stored before
		faults []fault
		state  store.State
	}{
		{"landed", store.Record{}, []fault{loseAnswer, loseAnswer, loseAnswer}, store.StateRetryable},
		{"not landed", store.Record{}, []fault{neverArrives, neverArrives, neverArrives}, store.StateRetryable},
		{"delayed", store.Record{}, []fault{delayed, delayed, delayed}, store.StateRetryable},
		{
			"delayed, of a retryable record", retryable(),
			[]fault{noFault, delayed, delayed, delayed},
			store.StateRetryable,
		},
		{
			"delayed takeover", abandoned(store.Rerun),
			[]fault{noFault, delayed, delayed, delayed},
			store.StateInProgress,
		},
		{
			"landed takeover", abandoned(store.Rerun),
			[]fault{noFault, loseAnswer, loseAnswer, loseAnswer},
			store.StateRetryable,
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ln := &line{Register: newRegister()}
				l := newLedger(t, ln, byMode["rerun"], dedupe.Config{})
				req := request(t, l, key, bodyA)
				if c.first.State != store.StateAbsent {
					c.first.Fingerprint = req.Digest
					ln.Put(atNow(c.first))
				}
				ln.Fail(c.faults...)
				a, err := ledgertest.Engine(l).Claim(t.Context(), req)
				if !errors.Is(err, errStore) || a.Operation != nil {
					t.Fatalf("got %v, %v; want the store's error", a.Outcome, err)
				}
				ln.Arrive()
				rec := ln.Get(key)
				if rec.State != c.state {
					t.Errorf("the record is %v, want %v", rec.State, c.state)
				}
				if rec.State == store.StateInProgress && rec.Lease.Owner != c.first.Lease.Owner {
					t.Error("a claim landed whose handler never started")
				}
				if a := claim(t, l, bodyA); a.Outcome != outcome.Claimed ||
					a.Operation.Attempt() != c.first.Retry.Attempt+1 {
					t.Errorf("the next claim gets %v, attempt %d; want claimed, %d",
						a.Outcome, a.Record.Retry.Attempt, c.first.Retry.Attempt+1)
				}
			})
		})
	}
}

// atNow shifts a record of the table from noon to the present.
func atNow(r store.Record) store.Record {
	shift := time.Now().UTC().Truncate(time.Second).Sub(noon)
	for _, at := range []*time.Time{
		&r.Lease.LockedUntil, &r.Lease.HeartbeatAt, &r.Reconcile.Until, &r.Attention.At,
		&r.Retry.FirstAttemptAt, &r.Retry.UnavailableSince, &r.CreatedAt, &r.Lease.ClaimedAt, &r.ExpiresAt,
	} {
		if !at.IsZero() {
			*at = at.Add(shift)
		}
	}
	return r
}

func TestClaimLeavesNewerRecordsAlone(t *testing.T) {
	t.Parallel()
	newer := with(running(store.Rerun), func(r *store.Record) {
		r.Schema = store.SchemaVersion + 1
		r.Lease.LockedUntil = ago(time.Hour)
	})
	reg := newRegister()
	reg.Put(newer)
	l := newLedger(t, reg, byMode["rerun"], dedupe.Config{})
	_, err := ledgertest.Engine(l).Claim(t.Context(), request(t, l, key, bodyA))
	_, terr := engine.Take(t.Context(), ledgertest.Engine(l), key, engine.TakeOptions{})
	_, rerr := admin.Resolve(t.Context(), l, lookedAt(t.Context(), l, key),
		"ann", "looked", store.StateCompleted, nil)
	_, oerr := admin.Override(t.Context(), l, lookedAt(t.Context(), l, key), rules.Override{
		Action: rules.ActionAllowRetry, Operator: "ann", Reason: "looked", Resend: "ann",
	})
	for what, err := range map[string]error{"claim": err, "take": terr, "resolve": rerr, "override": oerr} {
		if !errors.Is(err, store.ErrNewerSchema) {
			t.Errorf("%s: got %v, want %v", what, err, store.ErrNewerSchema)
		}
	}
	if got := reg.Get(key); got.Revision != newer.Revision {
		t.Error("a record of a newer version was overwritten")
	}
}

func TestClockThatIsSetBackDamagesNoRecord(t *testing.T) {
	t.Parallel()
	limits := ledgertest.Engine(newLedger(t, records.New(), byMode["no_rerun"], dedupe.Config{})).Rules()
	first := rules.Claim{Owner: "w", Fingerprint: "f", Mode: store.NoRerun}
	rec := *limits.Step(&store.Record{Key: key}, first, noon).Next
	rec.Revision = "r"
	begun := *limits.Step(&rec, rules.Begin{Owner: "w", Step: "pay"}, noon.Add(-2*time.Minute)).Next
	unknown := *limits.Step(&begun, rules.Suspect{Owner: "w", Reason: "timeout"}, noon.Add(time.Second)).Next
	if err := errors.Join(begun.Validate(), unknown.Validate()); err != nil {
		t.Error(err)
	}
}

// The same key with another request is refused in every state, tells nothing of the first one, and changes nothing.
func TestFPR13_OtherRequestIsRefusedInEveryState(t *testing.T) {
	t.Parallel()
	for _, s := range startStates() {
		rec := atNow(s.rec)
		if rec.State == store.StateAbsent || rec.Imported || s.rules().ExpiredAt(rec, time.Now()) {
			continue
		}
		reg := newRegister()
		l := newLedger(t, reg, rerunWithin(s.memory), dedupe.Config{AttemptBound: attemptBound})
		rec.Fingerprint = request(t, l, key, bodyA).Digest
		rec.Reason = "card 4111"
		reg.Put(rec)
		a := claim(t, l, `{"amount":900}`)
		wantOutcome(t, a, outcome.Mismatch)
		if got := reg.Get(key); got.Revision != rec.Revision {
			t.Errorf("%s: a mismatch changed the record", s.name)
		}
		r := a.Record
		if r.Result != nil || r.Reason != "" || r.Fingerprint != "" ||
			r.Lease.Owner != "" || r.Revision != "" || r.Steps != nil || r.Labels != nil {
			t.Errorf("%s: a mismatch tells of the other request: %+v", s.name, r)
		}
		if !errors.Is(a.Err(key), dedupe.ErrKeyReuse) {
			t.Errorf("%s: got %v, want %v", s.name, a.Err(key), dedupe.ErrKeyReuse)
		}
	}
}

func TestRedirectRules(t *testing.T) {
	t.Parallel()
	limits := startState{}.rules()
	claim := func(body, address string) rules.Claim {
		return rules.Claim{
			Owner: body + address, Fingerprint: body + address, Unaddressed: body,
			Role: store.RoleAccept, Mode: store.Rerun,
		}
	}
	// A plain error leaves a possible effect, so the two causes take different paths.
	for _, cause := range []rules.Cause{rules.CauseNotCommitted, rules.CausePlainError} {
		rec := store.Record{Key: store.Key{Operation: "pay", ID: "1"}}
		for i, step := range []struct {
			event        rules.Event
			outcome      outcome.Outcome
			redirectedTo string
		}{
			{claim("ann", "/old"), outcome.Claimed, ""},
			{claim("ann", "/new"), outcome.Mismatch, ""},
			{rules.Release{Owner: "ann/old", Cause: cause, Unaddressed: "ann"}, outcome.Applied, "ann"},
			{claim("bob", "/new"), outcome.Mismatch, "ann"},
			{claim("ann", "/old"), outcome.Claimed, "ann"}, // A retry overtakes the redirected request.
			{claim("ann", "/new"), outcome.Busy, "ann"},
			{rules.Release{Owner: "ann/old", Cause: cause}, outcome.Applied, "ann"},
			{claim("ann", "/new"), outcome.Claimed, "ann/new"},
			{rules.Complete{Owner: "ann/new"}, outcome.Applied, "ann/new"},
			{claim("ann", "/old"), outcome.Replay, "ann/new"},
			{claim("ann", "/new"), outcome.Replay, "ann/new"},
			{claim("ann", "/other"), outcome.Mismatch, "ann/new"},
		} {
			d := limits.Step(&rec, step.event, noon)
			rec = *d.Next
			if d.Outcome != step.outcome || rec.RedirectedTo != step.redirectedTo || rec.Fingerprint != "ann/old" {
				t.Fatalf("%v, step %d: got %v with %q and %q, want %v with ann/old and %q",
					cause, i, d.Outcome, rec.Fingerprint, rec.RedirectedTo, step.outcome, step.redirectedTo)
			}
		}
	}
}
