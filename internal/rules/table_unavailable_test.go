package rules_test

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// unavailableFor puts a record in an outage that began d ago, and flags it for attention if d exceeds four hours.
func unavailableFor(d time.Duration) change {
	return func(r *store.Record) {
		r.Retry.UnavailableSince, r.Attention.At, r.ExpiresAt = ago(d), ago(d-4*time.Hour), time.Time{}
		if d > 4*time.Hour {
			r.Attention.Reasons |= store.AttentionUnavailable
		}
	}
}

func unavailableRelease(ends ...string) rules.ReleaseClaim {
	return rules.ReleaseClaim{
		Owner: "own", Cause: rules.CauseNotCommitted, Unavailable: true, StepOutcomes: steps(ends...),
	}
}

func outageCases() []stepCase {
	const day = 24 * time.Hour
	listed, waiting := with(active(), unavailableFor(5*time.Hour)), with(retryable(), unavailableFor(5*time.Hour))
	unlisted := func(r *store.Record) { r.Attention.Reasons = 0 }
	return []stepCase{
		{"An outage does not use up an attempt", active(), unavailableRelease(), "applied → retryable: attempt 0"},
		{
			"An outage does not use up an attempt, however old the operation is",
			with(active(), tried(9*day)), unavailableRelease(),
			"applied → retryable: attempt 0",
		},
		{
			"The record needs attention four hours into an outage", with(active(), unavailableFor(4*time.Hour)),
			unavailableRelease(),
			"applied → retryable: attempt 0, attention unavailable [long_outage]",
		},
		{
			"A reconciler flags a long outage even if there are no more attempts", with(waiting, unlisted),
			rules.BeginReconcile{},
			"applied → retryable: attention unavailable [long_outage]",
		},
		{
			"Attempts are not counted during the first day of an outage",
			with(active(), unavailableFor(day-time.Millisecond)), unavailableRelease(),
			"applied → retryable: attempt 0",
		},
		{
			"Attempts are counted after the first day of an outage",
			with(active(), unavailableFor(day)), unavailableRelease(), "applied → retryable",
		},
		{
			"The last attempt changes the attention reason to exhausted",
			with(active(), unavailableFor(day), attempt(maxAttempts)),
			unavailableRelease(),
			"exhausted → retryable: attempt 0, attention exhausted",
		},
		{"The record stays flagged while it runs", waiting, newClaim(nil), "claimed → in_progress: attempt 2"},
		{
			"The record stays flagged after a different kind of error", listed,
			rules.ReleaseClaim{Owner: "own", Cause: rules.CausePlainError},
			"applied → retryable",
		},
		{
			"The flag is cleared when a step finishes", with(active("hold started"), unavailableFor(day)),
			unavailableRelease(held),
			"applied → retryable: attempt 0, steps hold completed (h1), attention no more",
		},
		{
			"The flag is cleared when an operator terminates the operation",
			waiting, operatorResolve(store.StateTerminated),
			"applied → terminated: attention no more",
		},
	}
}

func TestOutageClock(t *testing.T) {
	t.Parallel()
	const long = 5 * time.Hour
	runs, waits := with(active(), unavailableFor(long)), with(retryable(), unavailableFor(long))
	lastTried := func(d time.Duration) change { return func(r *store.Record) { r.Lease.HeartbeatAt = ago(d) } }
	accepts := func(r *store.Record) { r.Role = store.RoleAccept }
	act := func(a rules.OverrideAction) rules.OperatorOverride {
		return rules.OperatorOverride{Action: a, Operator: "ann"}
	}
	plain := rules.ReleaseClaim{Owner: "own", Cause: rules.CauseNotCommitted}
	var stopped time.Time
	for name, c := range map[string]struct {
		rec   store.Record
		event rules.Event
		want  time.Time
	}{
		"the first Unavailable": {active(), unavailableRelease(), noon},
		"a later Unavailable":   {runs, unavailableRelease(), ago(long)},
		"another error first":   {active(), plain, stopped},
		"another error later":   {runs, plain, ago(long)},
		"the next attempt":      {with(waits, lastTried(24*time.Hour)), newClaim(nil), ago(long)},
		"a redrive after a day": {with(waits, lastTried(25*time.Hour)), newClaim(nil), stopped},
		"a completed step":      {runs, rules.RenewLease{Owner: "own", StepOutcomes: steps(held)}, stopped},
		"a declined step": {
			runs, rules.RenewLease{Owner: "own", StepOutcomes: steps("hold declined no")}, stopped,
		},
		"the next step's Unavailable":  {runs, unavailableRelease(held), noon},
		"a step that completed before": {with(active(held), unavailableFor(long)), unavailableRelease(held), ago(long)},
		"a completion":                 {runs, rules.Complete{Owner: "own"}, stopped},
		"a failure":                    {runs, rules.FailPermanently{Owner: "own"}, stopped},
		"an unknown outcome":           {runs, rules.MarkUnknown{Owner: "own"}, stopped},
		"the last attempt":             {with(runs, attempt(maxAttempts)), plain, stopped},
		"allow-retry":                  {waits, act(rules.ActionAllowRetry), stopped},
		"terminate":                    {waits, operatorResolve(store.StateTerminated), stopped},
		"a resolution": {
			with(having(waits, "hold unknown"), inDoubt),
			rules.Resolve{To: store.StateRetryable, StepTookEffect: true, Operator: "ann"},
			stopped,
		},
		// If a request without a side effect started the outage clock, any HTTP client could page the operators.
		"an HTTP request without an effect":  {with(active(), accepts), unavailableRelease(), stopped},
		"a partially completed HTTP request": {with(active(held), accepts), unavailableRelease(), noon},
	} {
		d := startState{}.rules().Apply(&c.rec, c.event, noon)
		if !d.Write || !d.Next.Retry.UnavailableSince.Equal(c.want) {
			t.Errorf("%s: got %v, unavailable since %v; want a write and %v",
				name, d.Outcome, d.Next.Retry.UnavailableSince, c.want)
		}
	}
}

func TestOperationNeedsAttentionFourHoursIntoAnOutage(t *testing.T) {
	t.Parallel()
	slow := unavailableRelease()
	slow.Delay = 12 * time.Hour
	for _, since := range []time.Duration{0, time.Hour, 4 * time.Hour, 20 * time.Hour} {
		rec := with(active(), unavailableFor(since))
		got := startState{}.rules().Apply(&rec, slow, noon).Next.Attention.At
		if want := ago(since).Add(4 * time.Hour); !got.Equal(want) {
			t.Errorf("unavailable for %v: got Attention.At %v, want %v", since, got, want)
		}
	}
}
