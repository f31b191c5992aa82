package dynamo_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/claimonce/claimonce/awstest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/seedtest"
	"github.com/claimonce/claimonce/store/dynamo"
)

// Many workers on many keys, with answers lost, calls refused after they were applied, and batches that fail in part: each operation runs once.
func TestGroupCommitRunsEachOperationOnce(t *testing.T) {
	t.Parallel()
	for _, cfg := range []dynamo.Config{{}, {ReadFirst: true}} {
		inCrowd(t, cfg, func(t *testing.T, c crowd) {
			random := rand.New(rand.NewPCG(7+seedtest.First(t), 7))
			for _, f := range []awstest.Fault{
				awstest.DropAnswer(""), awstest.DropRequest(""), awstest.FailAfter("", 500, "InternalServerError"), awstest.Throttle(""),
				awstest.FailStatements("ThrottlingError", 0, 3, 7), awstest.FailStatements("InternalServerError", 1, 2), awstest.Delay("", time.Millisecond, 4*time.Millisecond),
			} {
				f.Match = func(awstest.Call) bool { return random.IntN(12) == 0 }
				defer c.server.Inject(f)()
			}
			const operations, deliveries = 60, 3
			l, runs := newLedger(t, c.store, dedupe.Config{}), make([]int, operations)
			var mu sync.Mutex
			var all sync.WaitGroup
			for n := range operations * deliveries {
				all.Go(func() {
					i := n % operations
					handler := func(context.Context, *dedupe.Operation) (int, error) {
						mu.Lock()
						defer mu.Unlock()
						runs[i]++
						return i, nil
					}
					for try := 0; ; try++ { // the message comes back
						got, err := dedupe.Do(t.Context(), l, claimOf(t, i).Key, fmt.Append(nil, i), handler)
						switch {
						case err == nil && got.Value != i:
							t.Errorf("operation %d was answered with %d", i, got.Value)
							return
						case err == nil:
							return
						case try == 100:
							t.Errorf("operation %d is not done after %d tries: %v", i, try, err)
							return
						}
						pass(5 * time.Second)
					}
				})
			}
			all.Wait()
			if slices.Max(runs) != 1 || slices.Min(runs) != 1 {
				t.Errorf("runs of each operation: %v, want one", runs)
			}
			if c.server.Count("BatchExecuteStatement") < 3 {
				t.Errorf("only %d batches, so that this says little", c.server.Count("BatchExecuteStatement"))
			}
		})
	}
}
