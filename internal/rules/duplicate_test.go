package rules_test

import (
	"reflect"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/store"
)

const oneDay = 24 * time.Hour

// finishedPayment returns a run whose payment has just ended with the event end.
func finishedPayment(end rules.Event) *jobRun {
	r := newJobRun()
	r.apply(rules.Claim{Owner: "owner", Fingerprint: "digest", Mode: store.NoRerun, DatedAt: r.now})
	r.apply(end)
	return r
}

// duplicate reports whether c caused a write.
func (r *jobRun) duplicate(c rules.Claim) bool {
	needed := r.NeedsExtension(r.rec, &c, r.now)
	if needed {
		r.apply(rules.ExtendRetention{DatedAt: c.DatedAt, Finished: r.rec})
	}
	return needed
}

func TestLateDuplicatesKeepAFinishedRecordWithOneWriteADayAtMost(t *testing.T) {
	t.Parallel()
	for _, end := range []rules.Event{rules.Complete{Owner: "owner"}, rules.FailPermanently{Owner: "owner"}} {
		r := finishedPayment(end)
		original, writtenAt := *r.rec, r.now
		for range 200 {
			r.now = r.now.Add(7 * time.Hour)
			if r.duplicate(rules.Claim{DatedAt: r.now}) {
				basetest.WantEqual(t, "a day has passed since the last write", r.now.Sub(writtenAt) >= oneDay, true)
				writtenAt = r.now
			}
			kept := r.rec.ExpiresAt.Sub(r.now)
			if r.now.Sub(original.EndedAt) >= oneDay && (kept < r.Window || kept > r.Window+oneDay) {
				t.Fatalf("got a record that is kept for %v after a duplicate, want the window or a day more", kept)
			}
		}
		original.ExpiresAt = r.rec.ExpiresAt
		basetest.WantEqual(t, "only the expiry has changed", reflect.DeepEqual(*r.rec, original), true)
	}
}

func TestDuplicateLeavesTheExpiryThatAProgramMayRelyOn(t *testing.T) {
	t.Parallel()
	r := finishedPayment(rules.Complete{Owner: "owner"})
	original := r.now
	r.now = r.now.Add(5 * oneDay)
	basetest.WantEqual(t, "a copy with the original date wrote", r.duplicate(rules.Claim{DatedAt: original}), false)
	job := rules.Claim{DatedAt: r.now, IsJob: true, Mode: store.Rerun}
	basetest.WantEqual(t, "a repeatable job wrote", r.duplicate(job), false)
	r.Window -= time.Hour
	basetest.WantEqual(t, "a shortened window wrote", r.duplicate(rules.Claim{DatedAt: r.now}), false)
}

func TestFirstDaysDuplicateCostsNoWriteUnderALongerWindow(t *testing.T) {
	t.Parallel()
	r := finishedPayment(rules.Complete{Owner: "owner"})
	r.Window *= 2
	basetest.WantEqual(t, "wrote on the first day", r.duplicate(rules.Claim{DatedAt: r.now}), false)
	r.now = r.now.Add(oneDay)
	basetest.WantEqual(t, "wrote a day later", r.duplicate(rules.Claim{DatedAt: r.now}), true)
}

func TestPostdatedDuplicateIsRememberedUntilTheRecordGetsItsExpiry(t *testing.T) {
	t.Parallel()
	unsent := &store.Result{OutboxMessages: []store.OutboxMessage{{To: "mails"}}}
	r := finishedPayment(rules.Complete{Owner: "owner", Result: unsent})
	due := r.now.Add(40 * oneDay)
	r.duplicate(rules.Claim{DatedAt: due})
	basetest.WantEqual(t, "expires with unsent messages", !r.rec.ExpiresAt.IsZero(), false)
	basetest.WantEqual(t, "a second copy wrote", r.duplicate(rules.Claim{DatedAt: due}), false)
	r.apply(rules.MarkOutboxSent{Owner: "owner"})
	basetest.WantEqual(t, "outlasts the duplicate", r.rec.ExpiresAt.After(due.Add(r.Window)), true)
}

func TestRecordThatOutlivesTheWindowIsStillKeptForALateDuplicate(t *testing.T) {
	t.Parallel()
	for name, original := range map[string]struct{ window, ahead time.Duration }{
		"a longer window": {window: rules.DefaultWindow + 10*oneDay},
		"postdated":       {window: rules.DefaultWindow, ahead: 10 * oneDay},
	} {
		r := newJobRun()
		r.Window = original.window
		first := rules.Claim{Owner: "owner", Fingerprint: "digest", Mode: store.NoRerun}
		first.DatedAt = r.now.Add(original.ahead)
		r.apply(first)
		r.apply(rules.Complete{Owner: "owner"})
		r.Window = rules.DefaultWindow
		basetest.WantEqual(t, name+": a redelivery wrote", r.duplicate(first), false)

		r.now = r.now.Add(10*oneDay + 23*time.Hour)
		r.duplicate(rules.Claim{DatedAt: r.now})
		basetest.WantEqual(t, name+": kept for the window", r.rec.ExpiresAt.After(r.now.Add(r.Window)), true)
	}
}

func TestLaterWriteKeepsTheLongerWindowOfADuplicate(t *testing.T) {
	t.Parallel()
	unsent := &store.Result{OutboxMessages: []store.OutboxMessage{{To: "mails"}}}
	for name, events := range map[string][2]rules.Event{
		"a decision": {
			rules.FailPermanently{Owner: "owner"},
			rules.Resolve{To: store.StateCompleted, Operator: "ann", Reason: "ticket"},
		},
		"the outbox": {rules.Complete{Owner: "owner", Result: unsent}, rules.MarkOutboxSent{Owner: "owner"}},
	} {
		r := finishedPayment(events[0])
		r.now, r.Window = r.now.Add(5*oneDay), 90*oneDay
		promised := r.now.Add(r.Window)
		r.duplicate(rules.Claim{DatedAt: r.now})
		r.now, r.Window = r.now.Add(oneDay), rules.DefaultWindow
		r.apply(events[1])
		basetest.WantEqual(t, "kept after "+name, r.rec.ExpiresAt.After(promised), true)
	}
}
