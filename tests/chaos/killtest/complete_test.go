package killtest_test

import (
	"testing"

	"github.com/claimonce/claimonce/internal/testkit/fakebank"
	"github.com/claimonce/claimonce/tests/internal/killpoint"
)

// The table must cover every kill point and every fault. It may expect a step to take effect twice only if the provider
// ignores keys and either the recovery is AtLeastOnce or a request exceeds the maximum latency.
func TestTableCoversEveryKillPointAndFault(t *testing.T) {
	t.Parallel()
	points, faults, names := map[killpoint.Point]bool{}, map[fault]bool{}, map[string]bool{}
	for _, r := range table() {
		points[r.point], points[r.then.point], faults[r.fault] = true, true, true
		if names[r.String()] {
			t.Errorf("two rows are named %v", r)
		}
		names[r.String()] = true
		twice := r.kind == fakebank.IgnoresKeys && (r.recovery == atLeastOnce || r.fault == tooLate)
		want := map[bool]int{true: 0, false: 1}[r.declines]
		if (r.effect != want || r.holds != r.steps/2) && !twice {
			t.Errorf("%v: row expects %d holds and %d effects, which violates the guarantees", r, r.holds, r.effect)
		}
	}
	for _, p := range killpoint.All() {
		if !points[p] {
			t.Errorf("no row covers kill point %v", p)
		}
	}
	for _, f := range []fault{timeout, late, tooLate} {
		if !faults[f] {
			t.Errorf("no row covers fault %v", f)
		}
	}
}
