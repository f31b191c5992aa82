package dedupe_test

import (
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
)

func TestRedirectRules(t *testing.T) {
	t.Parallel()
	limits := ledgertest.Engine(newLedger(t, newRegister(), dedupe.Config{OnAbandoned: dedupe.Rerun})).Rules()
	claim := func(body, address string) rules.Claim {
		return rules.Claim{
			Owner: body + address, Fingerprint: body + address, Unaddressed: body,
			Role: store.RoleAccept, Mode: dedupe.Rerun,
		}
	}
	// A plain error leaves a possible effect, so the two causes take different paths.
	for _, cause := range []rules.Cause{rules.CauseNotCommitted, rules.CausePlainError} {
		rec := store.Record{Key: dedupe.Key{Operation: "pay", ID: "1"}}
		for i, step := range []struct {
			event        rules.Event
			outcome      dedupe.Outcome
			redirectedTo string
		}{
			{claim("ann", "/old"), dedupe.OutcomeClaimed, ""},
			{claim("ann", "/new"), dedupe.OutcomeMismatch, ""},
			{rules.Release{Owner: "ann/old", Cause: cause, Unaddressed: "ann"}, dedupe.OutcomeApplied, "ann"},
			{claim("bob", "/new"), dedupe.OutcomeMismatch, "ann"},
			{claim("ann", "/old"), dedupe.OutcomeClaimed, "ann"}, // A retry overtakes the redirected request.
			{claim("ann", "/new"), dedupe.OutcomeBusy, "ann"},
			{rules.Release{Owner: "ann/old", Cause: cause}, dedupe.OutcomeApplied, "ann"},
			{claim("ann", "/new"), dedupe.OutcomeClaimed, "ann/new"},
			{rules.Complete{Owner: "ann/new"}, dedupe.OutcomeApplied, "ann/new"},
			{claim("ann", "/old"), dedupe.OutcomeReplay, "ann/new"},
			{claim("ann", "/new"), dedupe.OutcomeReplay, "ann/new"},
			{claim("ann", "/other"), dedupe.OutcomeMismatch, "ann/new"},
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
