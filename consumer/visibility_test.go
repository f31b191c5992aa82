package consumer_test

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
	"github.com/claimonce/claimonce/queue"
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
		r.cfg.Ledger.AttemptBound = 2
		var mu sync.Mutex
		var effects []string
		var mended, out atomic.Bool
		r.handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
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
		c, err := consumer.New(operation, cut.source(), r.cloud.records(), consumer.JSON(r.run), r.cfg)
		if err != nil {
			t.Fatal(err)
		}
		a := startWorker(t, c)
		elapse(time.Second)
		out.Store(true)
		b := r.start()
		elapse(32 * time.Second)
		mended.Store(true)
		elapse(30 * time.Second)
		out.Store(false)
		elapse(5 * time.Minute)
		a.stop()
		b.stop()
		if want := []string{"m1", "m3"}; !slices.Equal(effects, want) {
			t.Errorf("got effects %q, want %q", effects, want)
		}
	})
}

func TestUSR01_NothingStartsAfterItsVisibilityEnded(t *testing.T) {
	for name, delay := range map[string]func(r *rig){
		"slow claim": func(r *rig) { r.store.takes = 35 * time.Second },
		"store outage": func(r *rig) {
			r.store.fail(errPlain)
			time.AfterFunc(35*time.Second, func() { r.store.fail(nil) })
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				r.queue.faults.extend = func(m *queue.Message) error {
					if m.Receives == 1 {
						return errPlain
					}
					return nil
				}
				r.cfg.Ledger.Lease = 5 * time.Minute
				delay(r)
				r.handle = func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
					if consumer.FromContext(ctx).Receives == 1 {
						t.Error("the handler ran on the expired delivery")
					}
					return "done", nil
				}
				r.queue.send(message("k", `{"amount":1}`))
				r.work(20 * time.Minute)
				r.wantRuns("k", 1)
				r.wantEmpty()
			})
		})
	}
}
