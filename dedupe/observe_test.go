package dedupe_test

import (
	"strings"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outcome"
)

func TestLoggedTransitionIncludesIncidentNames(t *testing.T) {
	t.Parallel()
	transition := dedupe.Transition{Incident: outcome.IncidentLeaseExpired | outcome.IncidentOutcomeUnknown}
	const want = "incident=lease_expired, outcome_unknown"
	if got := transition.LogValue().String(); !strings.Contains(got, want) {
		t.Errorf("got %s, want it to contain %q", got, want)
	}
}
