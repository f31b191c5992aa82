package e2e_test

import (
	"context"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
)

// hole is a connection on which nothing comes back while it is out.
type hole struct {
	base *http.Client
	out  *atomic.Bool
}

func (h hole) Do(r *http.Request) (*http.Response, error) {
	if h.out.Load() {
		<-r.Context().Done()
		return nil, r.Context().Err()
	}
	return h.base.Do(r)
}

// Worker A holds m1 to m3 of one group, and loses SQS but not the table. When the visibility ends, worker B gives up m2
// and completes m3. Worker A must not run m2 after that.
func TestUSR01_WorkerCutOffFromSQSKeepsTheGroupsOrder(t *testing.T) {
	inFIFOCloud(t, func(t *testing.T, r *rig) {
		r.Config.Ledger.AttemptBound = 2
		var mu sync.Mutex
		var effects []string
		var mended, out atomic.Bool
		r.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
			switch id := op.Key().ID; {
			case id == "m1":
				_ = wait(ctx, 4*time.Second)
			case id == "m2" && !mended.Load():
				return "", errPlain
			}
			mu.Lock()
			defer mu.Unlock()
			effects = append(effects, op.Key().ID)
			return "done", nil
		}
		cut := *r.cloud
		cut.use(hole{r.cloud.server.Client(), &out})
		r.cloud.toGroup("g", "m1", "m2", "m3")
		c, err := consumer.New(workertest.Operation, cut.source(), r.cloud.records(), consumer.JSON(r.Run), r.Config)
		if err != nil {
			t.Fatal(err)
		}
		a := workertest.StartWorker(t, c)
		elapse(time.Second)
		out.Store(true)
		b := r.Start()
		elapse(32 * time.Second)
		mended.Store(true)
		elapse(30 * time.Second)
		out.Store(false)
		elapse(5 * time.Minute)
		a.Stop()
		b.Stop()
		if want := []string{"m1", "m3"}; !slices.Equal(effects, want) {
			t.Errorf("got effects %q, want %q", effects, want)
		}
	})
}
