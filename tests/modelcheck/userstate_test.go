package modelcheck_test

import (
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/tests/modelcheck"
)

// checkStates checks the user-visible states for every row that upholds the invariants, and returns the first violated
// guarantee. It allows only short pauses (see withOperators), because no state can account for a request that arrives
// after a lookup has found nothing.
func checkStates(stateOf modelcheck.StateFunc, seen map[rules.State]bool) string {
	for _, r := range table() {
		if r.breaks != 0 || r.ignores&modelcheck.NoFalseNothing != 0 {
			continue
		}
		scenarios := []modelcheck.Scenario{r.withOperators(modelcheck.Scenario{
			Workers: 1, Deliveries: 3, Attempts: 2, Crashes: 1, BadRequests: 1, Errors: 1,
			Reconcilers: 1, Reconciliations: 1, OperatorActions: 1,
		})}
		scenarios = append(scenarios, r.smallPayout()...)
		if !testing.Short() && !basetest.Race {
			scenarios = append(scenarios, r.withOperators(small(r.mode, r.providerKind)))
		}
		for _, w := range withOtherHandlers(scenarios) {
			if broken := modelcheck.CheckStates(w, stateOf, seen); broken != "" {
				return r.name + ": " + broken
			}
		}
	}
	return ""
}

func TestUserVisibleStatesMatchActualBehavior(t *testing.T) {
	t.Parallel()
	seen := map[rules.State]bool{}
	if broken := checkStates(rules.StateOf, seen); broken != "" {
		t.Fatal(broken)
	}
	for _, state := range []rules.State{
		rules.StateInProgress, rules.StateRetryable, rules.StateExhausted, rules.StateUnknown,
		rules.StateCompleted, rules.StateFailed, rules.StateTerminated, rules.StatePartial,
	} {
		if !seen[state] {
			t.Errorf("no record reached state %s", state)
		}
	}
}

func TestWrongStatesAreCaught(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	for _, m := range []struct {
		stored      store.State
		right, says rules.State
		want        string
	}{
		{store.StateInProgress, rules.StateRetryable, rules.StateInProgress, "a lease is live"},
		{store.StateInProgress, rules.StateUnknown, rules.StateRetryable, ""},
		{store.StateRetryable, rules.StateUnknown, rules.StateRetryable, "unrecorded payment"},
		{store.StateRetryable, rules.StateExhausted, rules.StateRetryable, "used up"},
		{store.StateRetryable, rules.StateRetryable, rules.StateExhausted, "exhausted means"},
		{store.StateTerminated, rules.StateTerminated, rules.StateFailed, "failed"},
	} {
		mutant := func(rec *store.Record, now time.Time) rules.State {
			state := rules.StateOf(rec, now)
			if rec.State == m.stored && state == m.right {
				return m.says
			}
			return state
		}
		promise, _, _ := strings.Cut(checkStates(mutant, map[rules.State]bool{}), "; but")
		if promise == "" || !strings.Contains(promise, m.want) {
			t.Errorf("%s shown as %s: got violation %q, want one about %q", m.right, m.says, promise, m.want)
		}
	}
}
