package e2e_test

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
)

// withFIFO is like withAWS but uses a FIFO queue.
func withFIFO(t *testing.T, f func(t *testing.T, h *harness)) {
	t.Helper()
	withAWS(t, func(t *testing.T, h *harness) {
		h.aws.useFIFO("30", 1000)
		f(t, h)
	})
}

// useFIFO replaces the work queue and the dead-letter queue with FIFO queues.
func (c *fakeAWS) useFIFO(visibility string, maxReceives int) {
	c.t.Helper()
	c.dead = c.makeQueue("work-dead.fifo", map[string]string{"FifoQueue": "true", "MessageRetentionPeriod": "1209600"})
	policy, err := json.Marshal(map[string]any{"deadLetterTargetArn": c.arn(c.dead), "maxReceiveCount": maxReceives})
	if err != nil {
		c.t.Fatal(err)
	}
	c.queue = c.makeQueue("work.fifo", map[string]string{
		"FifoQueue": "true", "VisibilityTimeout": visibility, "RedrivePolicy": string(policy),
	})
	// The tests time their faults by this timeout, which the source would otherwise raise to a minute.
	if c.access.VisibilityTimeout, err = time.ParseDuration(visibility + "s"); err != nil {
		c.t.Fatal(err)
	}
}

// sendToGroup sends one message per key to a FIFO group, in order. Each message gets a unique deduplication id.
func (c *fakeAWS) sendToGroup(group string, keys ...string) (ids []string) {
	c.t.Helper()
	for _, key := range keys {
		ids = append(ids, c.sendWithDedupID(group, key, rand.Text()))
	}
	return ids
}

func (c *fakeAWS) sendWithDedupID(group, key, id string) string {
	c.t.Helper()
	out, err := c.sqs.SendMessage(c.t.Context(), &sqs.SendMessageInput{
		QueueUrl: &c.queue, MessageBody: aws.String(`{"amount":1}`),
		MessageGroupId: &group, MessageDeduplicationId: &id,
		MessageAttributes: map[string]types.MessageAttributeValue{queue.DefaultKeyAttribute: stringValue(key)},
	})
	if err != nil {
		c.t.Fatal(err)
	}
	return *out.MessageId
}

// failExtensions makes every 30-second visibility extension fail. Nacks still succeed.
func (c *fakeAWS) failExtensions() (remove func()) {
	f := awstest.FailBefore("ChangeMessageVisibilityBatch", http.StatusInternalServerError, "InternalError")
	f.Match = func(call awstest.Call) bool { return strings.Contains(string(call.Body), `"VisibilityTimeout":30`) }
	return c.server.Inject(f)
}

// The handler returns one second after the visibility timeout expires, so the FIFO queue rejects the delete. Because
// the record is already completed, this counts as a failed ack rather than a failed attempt, and the redelivered
// message is skipped.
func TestFIFOExpiredReceiptHandleDoesNotRerunHandler(t *testing.T) {
	withFIFO(t, func(t *testing.T, r *harness) {
		remove := r.aws.failExtensions()
		r.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
			if op.Key().ID == "a1" {
				return "done", wait(context.WithoutCancel(ctx), 31*time.Second)
			}
			return "done", nil
		}
		ids := r.aws.sendToGroup("a", "a1", "a2")
		w := r.StartWorker()
		elapse(32 * time.Second)
		r.aws.wantState(keyOf("a1"), store.StateCompleted)
		ran := slices.IndexFunc(r.EventsFor(ids[0]), func(e consumer.Event) bool { return e.Ran })
		if e := r.EventsFor(ids[0])[ran]; e.Disposition != queue.Acked || !errors.Is(e.Err, queue.ErrNotHeld) {
			t.Errorf("got %+v, want an ack that failed because the message was no longer held", e)
		}
		remove()
		elapse(2 * time.Minute)
		if h := w.Health(); h.SettleFailures == 0 {
			t.Errorf("got health %+v, want the failed ack counted", h)
		}
		w.Stop()
		for i, id := range []string{"a1", "a2"} {
			r.WantRuns(id, 1)
			if rec := r.aws.wantState(keyOf(id), store.StateCompleted); rec.Retry.Attempt != 1 {
				t.Errorf("got %d attempts for %s, want 1", rec.Retry.Attempt, id)
			}
			es := r.EventsFor(ids[i])
			if e := es[len(es)-1]; i == 0 && !e.Skipped {
				t.Errorf("got last event %+v, want a skipped duplicate", e)
			}
		}
		r.aws.wantEmpty()
	})
}

// A seven-minute job is resent after six minutes, by which time SQS has forgotten its deduplication id. With two
// workers running, only the idempotency key prevents the duplicate from being processed.
// Reported elsewhere: a seven-minute job outlasted FIFO's five-minute deduplication.
// https://github.com/aws-powertools/powertools-lambda-python/issues/2023
func TestFIFODuplicateIsSkippedAfterDeduplicationInterval(t *testing.T) {
	basetest.SkipIfShort(t)
	for name, second := range map[string]struct{ group, id string }{
		"same group, same id":   {"a", "id"},
		"same group, other id":  {"a", "other"},
		"other group, same id":  {"b", "id"},
		"other group, other id": {"b", "other"},
	} {
		t.Run(name, func(t *testing.T) {
			withFIFO(t, func(t *testing.T, h *harness) {
				h.Handle = workertest.SlowHandler(7 * time.Minute)
				first := h.aws.sendWithDedupID("a", "k", "id")
				workers := []*worker{h.StartWorker(), h.StartWorker()}
				elapse(6 * time.Minute)
				again := h.aws.sendWithDedupID(second.group, "k", second.id)
				if again == first {
					t.Fatal("SQS deduplicated the second message, so this test would prove nothing")
				}
				elapse(30 * time.Second)
				h.aws.wantState(keyOf("k"), store.StateInProgress)
				for _, e := range h.EventsFor(again) {
					if e.Disposition != queue.Nacked || e.Outcome != outcome.InProgress {
						t.Errorf("got %+v while the original was running, want an in-progress nack", e)
					}
				}
				elapse(20 * time.Minute)
				for _, w := range workers {
					w.Stop()
				}
				h.WantRuns("k", 1)
				es := h.EventsFor(again)
				if e := es[len(es)-1]; e.Disposition != queue.Acked || !e.Skipped {
					t.Errorf("second message: got last event %+v, want a skipped duplicate", e)
				}
				if rec := h.aws.record(keyOf("k")); rec.Retry.Attempt != 1 {
					t.Errorf("got %d attempts, want 1", rec.Retry.Attempt)
				}
				h.aws.wantEmpty()
			})
		})
	}
}

// A message that keeps failing blocks only its own group, and only until it runs out of attempts. In the meantime,
// Health reports the group as blocked.
// Reported elsewhere: a poison message blocked its FIFO group for 90 minutes.
// https://github.com/RobotLocomotion/drake/issues/11192
func TestFIFOPoisonMessageBlocksGroupForBoundedTime(t *testing.T) {
	withFIFO(t, func(t *testing.T, r *harness) {
		r.Config.Dedupe.MaxAttempts, r.Config.Backoff, r.Config.MaxBackoff = 3, 20*time.Second, 20*time.Second
		var failed time.Time
		r.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
			if op.Key().ID == "a1" {
				failed = time.Now()
				return "", dedupe.RetryAfter(errPlain, 20*time.Second)
			}
			return "done", nil
		}
		began := time.Now()
		r.aws.sendToGroup("A", "a1", "a2")
		r.aws.sendToGroup("B", "b1", "b2")
		w := r.StartWorker()
		elapse(5 * time.Second)
		if got := workertest.FilterByPrefix(r.IDsInRunOrder(), "b"); !slices.Equal(got, []string{"b1", "b2"}) {
			t.Errorf("the other group initially ran %q, want b1 and b2", got)
		}
		if h := w.Health(); h.BlockedGroups != 1 || h.BlockedSince.Sub(began) > time.Second {
			t.Errorf("%d groups blocked since %v, want one since %v", h.BlockedGroups, h.BlockedSince, began)
		}
		elapse(55 * time.Second)
		if h := w.Health(); h.BlockedGroups != 0 || !h.BlockedSince.IsZero() {
			t.Errorf("after dead-lettering a1: got %d groups blocked since %v, want 0", h.BlockedGroups, h.BlockedSince)
		}
		w.Stop()
		if got := workertest.FilterByPrefix(r.IDsInRunOrder(), "a"); !slices.Equal(got,
			[]string{"a1", "a1", "a1", "a2"}) {
			t.Errorf("the group ran %q, want three attempts of a1 followed by a2", got)
		}
		if stall := failed.Sub(began); stall > 45*time.Second {
			t.Errorf("the group was blocked for %v, want two 20s backoffs", stall)
		}
		m := r.aws.wantDead(deadletter.Exhausted, `{"amount":1}`)
		if m.Group != "A" {
			t.Errorf("the dead letter is in group %q, want A", m.Group)
		}
		if left := r.aws.left(); len(left) != 0 {
			t.Errorf("messages left in the queue: %+v", left)
		}
	})
}

// When a message in a batch fails, the later messages in its group are requeued while the other group continues.
// Reported elsewhere: messages overtook a failed one in their FIFO group.
// https://github.com/aws-powertools/powertools-lambda-java/issues/1140
func TestFIFOFailureInBatchBlocksOnlyItsGroup(t *testing.T) {
	withFIFO(t, func(t *testing.T, h *harness) {
		h.Config.Workers = 4
		h.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
			if op.Key().ID == "a" && h.RunCount("a") == 1 {
				return "", dedupe.RetryAfter(errPlain, 5*time.Second)
			}
			return "done", nil
		}
		ids := h.aws.sendToGroup("g1", "a", "b", "c")
		h.aws.sendToGroup("g2", "d", "e")
		h.aws.server.ResetCalls()
		w := h.StartWorker()
		elapse(2 * time.Second)
		if got := h.IDsInRunOrder(); len(got) != 3 || !slices.Contains(got, "a") ||
			!slices.Contains(got, "d") || !slices.Contains(got, "e") {
			t.Errorf("initially ran %q, want a, d and e", got)
		}
		head := h.aws.left()[0].VisibleAt
		for _, m := range h.aws.left() {
			if m.VisibleAt.Before(head) || m.ReceiveCount != 1 {
				t.Errorf("got %+v, want it received once and not visible before the first message (%v)", m, head)
			}
		}
		elapse(time.Minute)
		w.Stop()
		got := slices.DeleteFunc(h.IDsInRunOrder(), func(id string) bool { return id == "d" || id == "e" })
		if !slices.Equal(got, []string{"a", "a", "b", "c"}) {
			t.Errorf("the group ran %q, want a twice, then b and c", got)
		}
		for i, id := range []string{"a", "b", "c"} {
			rec := h.aws.wantState(keyOf(id), store.StateCompleted)
			if rec.Retry.Attempt != map[bool]int{true: 2, false: 1}[i == 0] {
				t.Errorf("unexpected attempt count %d for %s", rec.Retry.Attempt, id)
			}
			if e := h.FirstEvent(ids[i]); e.Disposition != queue.Nacked {
				t.Errorf("got first event %+v for %s, want a nack", e, id)
			}
		}
		h.aws.wantEmpty()
	})
}

// The next message in a group starts once the previous outcome is recorded, without waiting for the SQS delete.
func TestFIFOOutcomeIsRecordedBeforeTheNextStarts(t *testing.T) {
	withFIFO(t, func(t *testing.T, h *harness) {
		h.aws.server.Inject(awstest.Delay("PutItem", 10*time.Millisecond, 0))
		h.aws.server.Inject(awstest.Delay("DeleteMessageBatch", time.Second, time.Second))
		previous := map[string]string{"a2": "a1", "a3": "a2"}
		h.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
			if id, ok := previous[op.Key().ID]; ok {
				h.aws.wantState(keyOf(id), store.StateCompleted)
			}
			return "done", nil
		}
		h.aws.sendToGroup("a", "a1", "a2", "a3")
		defer h.StartWorker().Stop()
		elapse(time.Second)
		h.WantRuns("a3", 1)
		elapse(time.Minute)
		if n := h.aws.server.CallCount("DeleteMessageBatch"); n != 1 {
			t.Errorf("got %d calls for the three deletes, want 1", n)
		}
		h.aws.wantEmpty()
	})
}

// A retry is delayed by five minutes on a queue with a one-minute visibility timeout. The message waits in the queue
// rather than in the worker, so it uses no handler slot or memory.
func TestFIFODelayedRetryWaitsInQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newHarness(t)
		r.aws = newCloud(t, awstest.New(), "work")
		r.aws.useFIFO("60", 1000)
		r.Config.Workers = 2
		var second time.Time
		r.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
			if op.Key().ID == "a1" {
				if r.RunCount("a1") == 1 {
					return "", dedupe.RetryAfter(errPlain, 5*time.Minute)
				}
				second = time.Now()
			}
			return "done", nil
		}
		began := time.Now()
		ids := r.aws.sendToGroup("a", "a1", "a2")
		workers := []*worker{r.StartWorker(), r.StartWorker()}
		elapse(2 * time.Minute)
		r.aws.sendToGroup("b", "b1")
		elapse(time.Second)
		r.WantRuns("b1", 1)
		for _, w := range workers {
			if h := w.Health(); h.InFlight != 0 || h.Running != 0 {
				t.Errorf("got health %+v, want no messages in flight", h)
			}
		}
		for _, m := range r.aws.left() {
			if m.ReceiveCount != 1 || m.VisibleAt.Sub(began) < 5*time.Minute {
				t.Errorf("got %+v, want it hidden by the queue for five minutes", m)
			}
		}
		elapse(10 * time.Minute)
		for _, w := range workers {
			w.Stop()
		}
		if d := second.Sub(began); d < 5*time.Minute || d > 5*time.Minute+5*time.Second {
			t.Errorf("the second attempt came after %v, want five minutes", d)
		}
		r.WantRuns("a1", 2)
		r.WantRuns("a2", 1)
		if es := r.EventsFor(ids[0]); len(es) != 2 {
			t.Errorf("got %+v, want two deliveries", es)
		}
		r.aws.wantEmpty()
	})
}

// orderRecorder provides a handler that fails at random and records the order of side effects in each group. Each key
// starts with its group's letter, followed by a number.
type orderRecorder struct {
	d           *workertest.SeededRand
	mu          sync.Mutex
	effects     map[string][]string
	running     map[string]int
	overlapping []string // keys that ran concurrently with another key in the same group
}

func (o *orderRecorder) handle(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
	id := op.Key().ID
	group := id[:1]
	o.mu.Lock()
	o.running[group]++
	if o.running[group] > 1 {
		o.overlapping = append(o.overlapping, id)
	}
	o.mu.Unlock()
	defer func() {
		o.mu.Lock()
		defer o.mu.Unlock()
		o.running[group]--
	}()
	if err := wait(ctx, o.d.DurationBelow(15*time.Second)); err != nil {
		return "", err
	}
	switch {
	case strings.HasSuffix(id, "-poison"):
		return "", dedupe.Permanent(errors.New("declined"))
	case o.d.Chance(0.2):
		return "", errPlain
	case o.d.Chance(0.1):
		panic("at random")
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.effects[group] = append(o.effects[group], id)
	return "done", nil
}

// This test subjects the real adapter and store to random AWS faults, handler failures and worker restarts. Each
// group's side effects must happen exactly once and in message order, and only poison messages may be dead-lettered.
func TestFIFOPreservesOrderUnderRandomFaults(t *testing.T) {
	basetest.SkipIfShort(t)
	for seed := range basetest.Seeds(t, basetest.SeedCount(1, 3)) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			withFIFO(t, func(t *testing.T, h *harness) { fifoRandomFaults(t, h, seed) })
		})
	}
}

func fifoRandomFaults(t *testing.T, h *harness, seed uint64) {
	o := &orderRecorder{d: workertest.NewSeededRand(seed), effects: map[string][]string{}, running: map[string]int{}}
	h.Handle = o.handle
	h.Config.Workers = 4
	h.Config.DrainTimeout, h.Config.Dedupe.MaxAttempts = 5*time.Second, 1000
	dedupetest.EngineTimeoutsOf(&h.Config.Dedupe).StopTimeout = workertest.LongStopTimeout
	want, poison := sendOrdered(h)
	workers := []*worker{h.StartWorker(), h.StartWorker(), h.StartWorker()}
	elapse(time.Second)
	for _, op := range []string{
		"PutItem", "GetItem", "ReceiveMessage", "DeleteMessageBatch", "ChangeMessageVisibilityBatch", "SendMessage",
	} {
		for _, f := range []awstest.Fault{
			awstest.FailBefore(op, 500, "InternalServerError"), awstest.DropResponse(op), awstest.Throttle(op),
			awstest.Delay(op, 50*time.Millisecond, 50*time.Millisecond),
		} {
			f.Match = func(awstest.Call) bool { return o.d.Chance(0.1) }
			h.aws.server.Inject(f)
		}
	}
	for i := range 12 {
		elapse(o.d.DurationBelow(20 * time.Second))
		workers[i%3].Stop()
		workers[i%3] = h.StartWorker()
	}
	elapse(3 * time.Hour)
	for _, w := range workers {
		w.Stop()
	}
	for group, ids := range want {
		if got := o.effects[group]; !slices.Equal(got, ids) {
			t.Errorf("group %s: got side effects %q, want %q", group, got, ids)
		}
	}
	if len(o.overlapping) > 0 {
		t.Errorf("%q ran concurrently with another message in the same group", o.overlapping)
	}
	if left := h.aws.left(); len(left) != 0 {
		t.Errorf("got %d messages left in the queue, want none; first: %+v", len(left), left[0])
	}
	dead := map[string]bool{} // a set, because a message may be dead-lettered more than once
	for _, m := range h.aws.deadLetters() {
		dead[m.Attributes["Idempotency-Key"]] = true
	}
	for _, id := range poison {
		if !dead[id] {
			t.Errorf("%s was not dead-lettered", id)
		}
	}
	if len(dead) != len(poison) {
		t.Errorf("got dead letters %v, want %v", dead, poison)
	}
}

// sendOrdered sends messages to five groups, including some duplicates. It returns the expected order of side effects
// in each group, and the keys of the poison messages.
func sendOrdered(h *harness) (want map[string][]string, poison []string) {
	want = map[string][]string{}
	for i := range 10 {
		for _, group := range []string{"a", "b", "c", "d", "e"} {
			id := fmt.Sprint(group, i)
			if i == 4 {
				id += "-poison"
				poison = append(poison, id)
			} else {
				want[group] = append(want[group], id)
			}
			h.aws.sendToGroup(group, id)
			if i%3 == 2 {
				h.aws.sendToGroup(group, want[group][0])
			}
		}
	}
	return want, poison
}
