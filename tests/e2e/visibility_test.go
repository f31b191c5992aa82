package e2e_test

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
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
	inFIFOCloud(t, func(t *testing.T, h *harness) {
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
		cut := *h.cloud
		cut.use(hole{h.cloud.server.Client(), &out})
		h.cloud.toGroup("g", "m1", "m2", "m3")
		c, err := workertest.NewConsumer(workertest.Operation, cut.source(), h.cloud.records(),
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
		"throttled":   {throttled, 5, 10},
		"no response": {silent, 30, 10},
		// Such a small group never fills the worker, so there is always a fresh delivery behind the lapsed one.
		"no response, small group": {silent, 5, 2},
	} {
		t.Run(name, func(t *testing.T) {
			inCloud(t, func(t *testing.T, h *harness) {
				keys := strings.Split("abcdefghij"[:c.messages], "")
				h.cloud.useFIFO(strconv.Itoa(c.seconds), 100)
				h.cloud.toGroup("anna", keys...)
				h.cloud.server.Inject(c.fault)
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
				h.cloud.wantEmpty()
				w.Stop()
			})
		})
	}
}

// SQS-08: a FIFO queue rejects the delete, since the handle has expired, after the work was done: an ack that failed,
// no attempt, and the redelivery is replayed from the record.
func TestSQS08_ExpiredHandleAtTheDelete(t *testing.T) {
	inCloud(t, func(t *testing.T, h *harness) {
		c := h.cloud
		c.queue = c.makeQueue("pay.fifo", map[string]string{"FifoQueue": "true", "VisibilityTimeout": "30"})
		h.Config.Dedupe.Window = 30 * 24 * time.Hour
		// No extension gets through, so that the visibility ends while the handler runs.
		reject := awstest.FailBefore("ChangeMessageVisibilityBatch", http.StatusInternalServerError, "InternalError")
		reject.Match = func(c awstest.Call) bool { return strings.Contains(string(c.Body), `"VisibilityTimeout":30`) }
		remove := c.server.Inject(reject)
		h.Handle = func(context.Context, *dedupe.Operation, order) (string, error) {
			elapse(31 * time.Second)
			remove()
			return "done", nil
		}
		out, err := c.sqs.SendMessage(t.Context(), &sqs.SendMessageInput{
			QueueUrl: &c.queue, MessageBody: aws.String(`{"amount":1}`),
			MessageGroupId: aws.String("g"), MessageDeduplicationId: aws.String("d"),
			MessageAttributes: map[string]types.MessageAttributeValue{queue.DefaultKeyAttribute: stringValue("k")},
		})
		if err != nil {
			t.Fatal(err)
		}
		w := h.StartWorker()
		elapse(5 * time.Minute)
		w.Stop()
		h.WantRuns("k", 1)
		if rec := c.wantState(keyOf("k"), store.StateCompleted); rec.Retry.Attempt != 1 {
			t.Errorf("got attempt %d, want 1: a failed ack is no failed handler", rec.Retry.Attempt)
		}
		es := h.EventsFor(*out.MessageId)
		if len(es) == 3 && es[0].Requeued { // received again while the handler ran
			es = es[1:]
		}
		if len(es) != 2 || !es[0].Ran || es[0].Disposition != queue.Acked || !errors.Is(es[0].Err, queue.ErrNotHeld) ||
			!es[1].Skipped || es[1].Disposition != queue.Acked || es[1].Err != nil {
			t.Errorf("got %+v, want an ack that failed for an expired handle, then a replay", es)
		}
		c.wantEmpty()
	})
}
