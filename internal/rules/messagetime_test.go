package rules_test

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// jobRun applies the events of a repeatable job to one record.
type jobRun struct {
	rules.Rules

	rec *store.Record
	now time.Time
}

func newJobRun() *jobRun {
	return &jobRun{
		Rules: rules.Rules{
			Window: rules.DefaultWindow, Lease: time.Minute, MaxClockSkew: 5 * time.Second, MaxAttempts: 5,
		},
		rec: &store.Record{Key: store.Key{Operation: "mail", ID: "j-1"}},
		now: time.Date(2026, 6, 1, 12, 0, 0, 0, time.UTC),
	}
}

func (r *jobRun) apply(ev rules.Event) outcome.Outcome {
	d := r.Apply(r.rec, ev, r.now)
	r.rec = d.Next
	r.rec.Revision = "written"
	return d.Outcome
}

func (r *jobRun) claim(e rules.Claim) outcome.Outcome {
	e.Owner, e.Fingerprint, e.Mode, e.IsJob = "owner", "digest", store.Rerun, true
	return r.apply(e)
}

func TestRecordOfPostdatedRequestLastsUntilTheRequestIsTooOld(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	for _, ahead := range []time.Duration{0, time.Second, time.Hour, 7 * day, 365 * day} {
		r := newJobRun()
		createdAt := r.now.Add(ahead)
		r.claim(rules.Claim{DatedAt: createdAt})
		r.apply(rules.Complete{Owner: "owner", Result: &store.Result{}})
		if r.rec.State != store.StateCompleted || r.CheckWithinWindow(createdAt, r.rec.ExpiresAt) == nil {
			t.Errorf("%v ahead: the %v record expires at %v, when a duplicate would still run",
				ahead, r.rec.State, r.rec.ExpiresAt)
		}
		if r.rec.Window > rules.DefaultWindow+ahead {
			t.Errorf("%v ahead: got the window %v, which is longer than needed", ahead, r.rec.Window)
		}
	}
}

func TestWindowOfRequestDatedCenturiesAheadDoesNotOverflow(t *testing.T) {
	t.Parallel()
	r := newJobRun()
	r.claim(rules.Claim{DatedAt: r.now.AddDate(7000, 0, 0)})
	if r.rec.ExpiresAt.Before(r.now.AddDate(99, 0, 0)) {
		t.Errorf("got the expiry %v, want about a century from now", r.rec.ExpiresAt)
	}
}

func TestOlderCopyThatCannotBeDeadLetteredGetsNoFreshAttempts(t *testing.T) {
	t.Parallel()
	claimedAt := newJobRun().now
	for name, c := range map[string]struct {
		stuckSince time.Time
		want       outcome.Outcome
	}{
		"sent before the last claim": {claimedAt.Add(-time.Second), outcome.Exhausted},
		"sent again afterward":       {claimedAt.Add(time.Second), outcome.Claimed},
		"can be dead-lettered":       {time.Time{}, outcome.Claimed},
	} {
		r := newJobRun()
		r.claim(rules.Claim{MessageID: "first"})
		r.apply(rules.FailPermanently{Owner: "owner", Reason: "no such address", MessageID: "first"})
		r.now = r.now.Add(time.Hour)
		if got := r.claim(rules.Claim{MessageID: "second", StuckSince: c.stuckSince}); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
