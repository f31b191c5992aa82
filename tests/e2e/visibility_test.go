package e2e_test

import (
	"context"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/localstack/awstest"
)

// blackholeClient is an HTTP client that simulates a network partition. Requests made while out is true hang until they
// are canceled.
type blackholeClient struct {
	base *http.Client
	out  *atomic.Bool
}

func (h blackholeClient) Do(r *http.Request) (*http.Response, error) {
	if h.out.Load() {
		<-r.Context().Done()
		return nil, r.Context().Err()
	}
	return h.base.Do(r)
}

// Worker A holds messages m1 to m3 of one group when it loses its connection to SQS, but not to the table. After the
// visibility timeout expires, worker B dead-letters m2 and completes m3. Worker A must not run m2 after that.
func TestWorkerCutOffFromSQSPreservesGroupOrder(t *testing.T) {
	withFIFO(t, func(t *testing.T, h *harness) {
		h.Config.Dedupe.MaxAttempts = 2
		var mu sync.Mutex
		var effects []string
		var fixed, out atomic.Bool
		h.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
			switch id := op.Key().ID; {
			case id == "m1":
				_ = wait(ctx, 4*time.Second)
			case id == "m2" && !fixed.Load():
				return "", errPlain
			}
			mu.Lock()
			defer mu.Unlock()
			effects = append(effects, op.Key().ID)
			return "done", nil
		}
		cut := *h.aws
		cut.useHTTPClient(blackholeClient{h.aws.server.Client(), &out})
		h.aws.sendToGroup("g", "m1", "m2", "m3")
		c, err := workertest.NewConsumer(workertest.Operation, cut.source(), h.aws.records(),
			consumer.JSON(h.CountAndHandle), h.Config)
		if err != nil {
			t.Fatal(err)
		}
		a := workertest.StartWorker(t, c)
		elapse(time.Second)
		out.Store(true)
		b := h.StartWorker()
		elapse(32 * time.Second)
		fixed.Store(true)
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

// Only the calls that extend visibility fail, and they are slow to do so. The first payment outlasts its visibility
// timeout, while the others finish instantly and need no extension.
func TestFIFOGroupMakesProgressWhileVisibilityCallsFail(t *testing.T) {
	t.Parallel()
	const call = "ChangeMessageVisibilityBatch"
	throttled, silent := awstest.Throttle(call), awstest.Delay(call, time.Hour, 0)
	for name, c := range map[string]struct {
		fault             awstest.Fault
		seconds, messages int
	}{
		"throttled":   {throttled, 5, 10},
		"no response": {silent, 30, 10},
		// A group this small never fills the worker, so a delivery whose visibility timeout has expired is always
		// followed by a fresh one.
		"no response, small group": {silent, 5, 2},
	} {
		t.Run(name, func(t *testing.T) {
			withAWS(t, func(t *testing.T, h *harness) {
				keys := strings.Split("abcdefghij"[:c.messages], "")
				h.aws.useFIFO(strconv.Itoa(c.seconds), 100)
				h.aws.sendToGroup("anna", keys...)
				h.aws.server.Inject(c.fault)
				h.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
					if op.Key().ID == "a" {
						elapse(time.Duration(c.seconds) * time.Second * 3 / 2)
					}
					return "done", nil
				}
				w := h.StartWorker()
				elapse(5 * time.Minute)
				if got := h.IDsInRunOrder(); !slices.Equal(got, keys) {
					t.Errorf("got runs %q, want %q", got, keys)
				}
				h.aws.wantEmpty()
				w.Stop()
			})
		})
	}
}
