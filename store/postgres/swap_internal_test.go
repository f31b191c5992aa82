package postgres

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// If a claim conflicts with a record that holds its own owner token, the handler is allowed to run. The store must
// therefore wait until that record has reached the standby.
func TestConflictingClaimAlwaysWaitsForStandby(t *testing.T) {
	t.Parallel()
	now := time.Now()
	for _, kind := range []store.HandlerKind{store.HandlerSteps, store.HandlerCall} {
		claim := rules.Claim{Owner: "own", Mode: store.RerunUnlessStarted, HandlerKind: kind}
		for _, gap := range []time.Duration{0, time.Hour} {
			r := rules.Rules{Lease: time.Minute, ClockGap: gap}
			stored := *r.Apply(&store.Record{}, claim, now).Next
			stored.Revision = "another"
			for _, later := range []time.Duration{0, time.Second} { // The claim is either resent or rebuilt later.
				if isOwnEarlierWrite(stored, *r.Apply(&store.Record{}, claim, now.Add(later)).Next) {
					t.Errorf("handler %s, gap %v, %v later: claim would not wait for the standby", kind, gap, later)
				}
			}
			renewed := *r.Apply(&stored, rules.RenewLease{Owner: "own"}, now.Add(time.Second)).Next
			renewed.Revision = "renewed"
			if !isOwnEarlierWrite(stored, renewed) {
				t.Errorf("handler %s, gap %v: a conflicting renewal should not wait for the standby", kind, gap)
			}
		}
	}
}
