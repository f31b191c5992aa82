package consumer_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/claimonce/claimonce/awstest"
	"github.com/claimonce/claimonce/dedupe"
)

// Only the visibility calls fail, and they fail slowly. The first payment outlasts its visibility timeout.
// The other nine take no time, so they need no such call.
func TestFIFOGroupGoesOnWhileVisibilityCallsFail(t *testing.T) {
	t.Parallel()
	const call = "ChangeMessageVisibilityBatch"
	keys := []string{"a", "b", "c", "d", "e", "f", "g", "h", "i", "j"}
	for name, c := range map[string]struct {
		fault      awstest.Fault
		visibility []int
	}{
		"throttled": {awstest.Throttle(call), []int{5}},
		"no answer": {awstest.Delay(call, time.Hour, 0), []int{5, 10, 20, 30, 60}},
	} {
		for _, seconds := range c.visibility {
			t.Run(fmt.Sprint(name, " ", seconds), func(t *testing.T) {
				inCloud(t, func(t *testing.T, r *rig) {
					r.cloud.useFIFO(fmt.Sprint(seconds), 100)
					r.cloud.toGroup("anna", keys...)
					r.cloud.server.Inject(c.fault)
					r.handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
						if op.Key().ID == "a" {
							elapse(time.Duration(seconds) * time.Second * 3 / 2)
						}
						return "done", nil
					}
					w := r.start()
					elapse(5 * time.Minute)
					if got := r.order(); !slices.Equal(got, keys) {
						t.Errorf("got runs %q, want %q", got, keys)
					}
					r.cloud.wantEmpty()
					w.stop()
				})
			})
		}
	}
}
