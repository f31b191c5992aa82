package rules_test

import (
	"slices"
	"testing"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

func jobClaim(messageID string) rules.Claim {
	return rules.Claim{Owner: "own", Fingerprint: requestA, Mode: store.Rerun, IsJob: true, MessageID: messageID}
}

// paymentClaim returns the claim of a handler that has steps and uses the Lookup recovery.
func paymentClaim() rules.Claim {
	return rules.Claim{
		Owner: "own", Fingerprint: requestA, Mode: store.RerunUnlessStarted, HandlerKind: store.HandlerSteps,
	}
}

// lastDecision applies events to a new key, checking the invariants after each one, and returns the last decision.
func lastDecision(t *testing.T, limits rules.Rules, events ...rules.Event) rules.Decision {
	t.Helper()
	d := rules.Decision{Next: &store.Record{Key: key}}
	for i, ev := range events {
		rec := *d.Next
		d = limits.Apply(&rec, ev, noon)
		for _, wrong := range violations(limits, rec, ev, d, noon) {
			t.Errorf("event %d, %s: %s", i, ev.Name(), wrong)
		}
	}
	return d
}

func failedAttempts(claim rules.Claim, n int) (events []rules.Event) {
	for range n {
		events = append(events, claim, rules.ReleaseClaim{Owner: "own", Cause: rules.CauseNotCommitted})
	}
	return events
}

func TestOnlyRepeatableJobsExpireWithoutNeedingAttention(t *testing.T) {
	t.Parallel()
	job, payment := failedAttempts(jobClaim("m1"), 1), failedAttempts(paymentClaim(), 1)
	outage := rules.ReleaseClaim{Owner: "own", Cause: rules.CauseNotCommitted, Unavailable: true}
	exhausting := []rules.Event{
		jobClaim("m1"), rules.ReleaseClaim{Owner: "own", Cause: rules.CauseNotCommitted, Exhausts: true},
	}
	for name, c := range map[string]struct {
		events []rules.Event
		listed bool
	}{
		"a running job":          {events: []rules.Event{jobClaim("m1")}},
		"an exhausted job":       {events: exhausting},
		"a permanent error":      {events: []rules.Event{jobClaim("m1"), rules.FailPermanently{Owner: "own"}}},
		"an outage":              {events: []rules.Event{jobClaim("m1"), outage}},
		"an unknown outcome":     {[]rules.Event{jobClaim("m1"), rules.MarkUnknown{Owner: "own"}}, true},
		"a job after a payment":  {slices.Concat(payment, exhausting), true},
		"a payment in between":   {slices.Concat(job, payment, exhausting), true},
		"a payment in an outage": {[]rules.Event{jobClaim("m1"), outage, paymentClaim(), outage}, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			rec := lastDecision(t, startState{}.rules(), c.events...).Next
			if rec.MayNeedAttention() != c.listed || rec.ExpiresAt.IsZero() != c.listed {
				t.Errorf("got attention %+v and expiry %v, want flagged for attention and no expiry: %t",
					rec.Attention, rec.ExpiresAt, c.listed)
			}
		})
	}
}

func TestPermanentJobErrorBlocksOnlyItsOwnMessage(t *testing.T) {
	t.Parallel()
	failure := rules.FailPermanently{Owner: "own", MessageID: "m1"}
	for id, want := range map[string]outcome.Outcome{"m1": outcome.Exhausted, "redriven": outcome.Claimed} {
		if got := lastDecision(t, startState{}.rules(), jobClaim("m1"), failure, jobClaim(id)).Outcome; got != want {
			t.Errorf("message %s: got %s, want %s", id, got, want)
		}
	}
}

func TestUnlimitedAttemptsApplyOnlyIfEveryAttemptWasAJob(t *testing.T) {
	t.Parallel()
	limits := startState{}.rules()
	limits.UnlimitedJobAttempts = true
	job := lastDecision(t, limits, failedAttempts(jobClaim("m1"), 2*maxAttempts)...)
	if job.Next.Retry.Attempt != 2*maxAttempts || limits.IsLastAttempt(job.Next, false, noon) {
		t.Errorf("got %s after %d attempts, want the job to keep retrying", job.Outcome, job.Next.Retry.Attempt)
	}
	deployed := append(failedAttempts(paymentClaim(), 1), failedAttempts(jobClaim("m1"), maxAttempts-1)...)
	if got := lastDecision(t, limits, deployed...).Outcome; got != outcome.Exhausted {
		t.Errorf("job after an attempt by a payment handler: got %s, want exhausted", got)
	}
}
