package rules_test

import (
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

func givingUp(cause rules.ReleaseCause, ends ...string) rules.ReleaseClaim {
	return rules.ReleaseClaim{Owner: "own", Cause: cause, GivesUp: true, StepOutcomes: steps(ends...)}
}

func giveUpCases() []stepCase {
	rejected, plain := givingUp(rules.CauseNotCommitted), givingUp(rules.CausePlainError)
	other := running(store.Rerun)
	job := with(other, repeatableJob)
	return []stepCase{
		{
			"A handler gives up after a rejection", marked("pay started"),
			givingUp(rules.CauseNotCommitted, "pay not_started"),
			"applied → failed: steps pay not_started, code given_up",
		},
		{"Or after any error outside its steps", marked(), plain, "applied → failed: code given_up"},
		{"Not while its step is open", marked("pay started"), rejected, "applied → unknown: attention unknown"},
		{"Not after an attempt in doubt", marked("pay unknown"), rejected, "applied → retryable"},
		{"Not when it is partially completed", marked(held), rejected, "applied → retryable"},
		{
			"Its last attempt then leaves it to an operator", with(marked(held), attempt(maxAttempts)), rejected,
			"exhausted → retryable: attempt 0, attention exhausted",
		},
		{
			"Without steps, a plain error is an unknown outcome", other, plain,
			"applied → retryable: doubtful, may expire",
		},
		{
			"So is an earlier one, even with Permanent", with(other, doubtful),
			rules.FailPermanently{Owner: "own", GivesUp: true},
			"exhausted → retryable: attempt 0, attention exhausted",
		},
		{
			"A repeatable job gives up despite an attempt in doubt", job, plain,
			"applied → terminated: code job_given_up",
		},
		{
			"Also with Permanent", with(job, doubtful),
			rules.FailPermanently{Owner: "own", GivesUp: true},
			"applied → terminated: code job_given_up, not doubtful",
		},
		{"It fails if nothing can have happened", job, rejected, "applied → failed: code given_up"},
	}
}

func TestRecordSaysThatItWasGivenUp(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("é", rules.MaxReasonBytes/2)
	for _, c := range []struct {
		event rules.Event
		want  bool
	}{
		{rules.ReleaseClaim{Owner: "own", Cause: rules.CauseNotCommitted, Reason: "x" + long[2:], GivesUp: true}, true},
		{rules.FailPermanently{Owner: "own", Reason: long, GivesUp: true}, true},
		{rules.FailPermanently{Owner: "own", Reason: long}, false},
	} {
		next := startState{}.rules().Apply(new(marked()), c.event, noon).Next
		if rules.IsGivenUp(next) != c.want || len(next.Reason) > rules.MaxReasonBytes ||
			!utf8.ValidString(next.Reason) {
			t.Errorf("%s: got the reason %q, want given up: %t", c.event.Name(), next.Reason, c.want)
		}
	}
}

func TestLastAttemptIsTheOneThatExhausts(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	limits := startState{}.rules()
	for _, n := range []int{1, maxAttempts - 1, maxAttempts, maxAttempts + 1} {
		for _, outage := range []change{attempt(n), unavailableFor(day - time.Millisecond), unavailableFor(day)} {
			for _, rejected := range []bool{false, true} {
				rec := with(marked(), attempt(n), outage)
				release := rules.ReleaseClaim{Owner: "own", Cause: rules.CauseNotCommitted, Unavailable: rejected}
				d := limits.Apply(&rec, release, noon)
				if got := limits.IsLastAttempt(&rec, rejected, noon); got != (d.Outcome == outcome.Exhausted) {
					t.Errorf("attempt %d of %s, unavailable: %t: got %t", n, stepsOf(rec), rejected, got)
				}
			}
		}
	}
}
