package e2e_test

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/localstack/awstest"
)

// Only the visibility calls fail, and they fail slowly. The first payment outlasts its visibility timeout.
// The others take no time, so they need no such call.
func TestFIFOGroupGoesOnWhileVisibilityCallsFail(t *testing.T) {
	t.Parallel()
	const call = "ChangeMessageVisibilityBatch"
	throttled, silent := awstest.Throttle(call), awstest.Delay(call, time.Hour, 0)
	for name, c := range map[string]struct {
		fault             awstest.Fault
		seconds, messages int
	}{
		"throttled": {throttled, 5, 10},
		"no answer": {silent, 30, 10},
		// Such a small group never fills the worker, so there is always a fresh delivery behind the lapsed one.
		"no answer, small group": {silent, 5, 2},
	} {
		t.Run(name, func(t *testing.T) {
			inCloud(t, func(t *testing.T, r *rig) {
				keys := strings.Split("abcdefghij"[:c.messages], "")
				r.cloud.useFIFO(strconv.Itoa(c.seconds), 100)
				r.cloud.toGroup("anna", keys...)
				r.cloud.server.Inject(c.fault)
				r.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
					if op.Key().ID == "a" {
						elapse(time.Duration(c.seconds) * time.Second * 3 / 2)
					}
					return "done", nil
				}
				w := r.Start()
				elapse(5 * time.Minute)
				if got := r.Order(); !slices.Equal(got, keys) {
					t.Errorf("got runs %q, want %q", got, keys)
				}
				r.cloud.wantEmpty()
				w.Stop()
			})
		})
	}
}
