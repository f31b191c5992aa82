package engine_test

import (
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
)

// Anybody can read the owner's token from a record. Apply must not let them act as the owner.
func TestApplyRefusesAnOwnersEvents(t *testing.T) {
	t.Parallel()
	bubble(t, byMode["reconcile"], func(t *testing.T, _ *line, l *dedupe.Ledger) {
		seen := claim(t, l, bodyA).Record
		_, err := ledgertest.Engine(l).Apply(t.Context(), seen,
			rules.Release{Owner: seen.Owner, Cause: rules.CauseNotCommitted})
		if now := lookedAt(t.Context(), l, key); err == nil || now.Revision != seen.Revision {
			t.Errorf("got %v and state %v, want an error and no write", err, now.State)
		}
	})
}
