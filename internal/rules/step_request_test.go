package rules_test

import (
	"testing"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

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
			outcome      rules.Outcome
			redirectedTo string
		}{
			{claim("ann", "/old"), rules.OutcomeClaimed, ""},
			{claim("ann", "/new"), rules.OutcomeMismatch, ""},
			{rules.Release{Owner: "ann/old", Cause: cause, Unaddressed: "ann"}, rules.OutcomeApplied, "ann"},
			{claim("bob", "/new"), rules.OutcomeMismatch, "ann"},
			{claim("ann", "/old"), rules.OutcomeClaimed, "ann"}, // A retry overtakes the redirected request.
			{claim("ann", "/new"), rules.OutcomeBusy, "ann"},
			{rules.Release{Owner: "ann/old", Cause: cause}, rules.OutcomeApplied, "ann"},
			{claim("ann", "/new"), rules.OutcomeClaimed, "ann/new"},
			{rules.Complete{Owner: "ann/new"}, rules.OutcomeApplied, "ann/new"},
			{claim("ann", "/old"), rules.OutcomeReplay, "ann/new"},
			{claim("ann", "/new"), rules.OutcomeReplay, "ann/new"},
			{claim("ann", "/other"), rules.OutcomeMismatch, "ann/new"},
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
