package onlambda_test

import (
	"context"
	"encoding/json"
	"errors"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/adapters/onlambda"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store"
)

func TestInvocationDeadlineDoesNotCauseUnknownOutcomes(t *testing.T) {
	t.Parallel()
	for each, n := range map[time.Duration]int{4 * time.Second: 60, 12 * time.Second: 4} {
		inBubble(t, "refunds.fifo", func(t *testing.T, h *harness) {
			h.before = takes(each)
			h.send(numbered(n)...)
			began := time.Now()
			h.poll(mapping{partial: true})
			h.wantPaid(0, numbered(n)...)
			if took, asked := time.Since(began), h.lookups.Load(); asked != 0 || took > each*time.Duration(n+1) {
				t.Errorf("%d refunds of %v: got %d lookups in %v, want no lookups or delays", n, each, asked, took)
			}
		})
	}
}

func TestHandlerMayUseAFunctionTimeoutOfOver15Minutes(t *testing.T) {
	t.Parallel()
	inBubble(t, "refunds", func(t *testing.T, h *harness) {
		must(h.client.SetQueueAttributes(t.Context(), &awssqs.SetQueueAttributesInput{
			QueueUrl: &h.url, Attributes: map[string]string{"VisibilityTimeout": "10800"},
		}))
		h.after = takes(20 * time.Minute)
		h.send("r1")
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Minute)
		defer cancel()
		basetest.Must(t, h.process()(ctx, json.RawMessage(h.event(h.receive(1)))))
		basetest.WantEqual(t, "the state", h.state("r1"), store.StateCompleted)
	})
}

// Even if all handlers so far were fast, the next one may be slow.
func TestNoHandlerStartsInLastThirdOfInvocation(t *testing.T) {
	t.Parallel()
	inBubble(t, "refunds.fifo", func(t *testing.T, h *harness) {
		h.before = takes(2 * time.Second)
		h.send(numbered(10)...)
		wantError(t, h.invoke(h.process(), h.event(h.receive(10))), "2 of 10 messages will be retried (0 ran")
	})
}

func TestOversizedBatchDoesNotCauseDeadLetters(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	for _, window := range []time.Duration{0, time.Minute} {
		inBubble(t, "refunds", func(_ *testing.T, h *harness) {
			h.before, h.change = takes(8*time.Second), func(c *consumer.Config) { c.Workers = 2 }
			h.send(numbered(100)...)
			h.poll(mapping{size: 10_000, window: window})
			h.wantPaid(0, numbered(100)...)
		})
	}
}

func TestAShortTimeoutIsRejectedWithAdvice(t *testing.T) {
	t.Parallel()
	inBubble(t, "refunds", func(t *testing.T, h *harness) {
		h.send("a")
		f, event := onlambda.SQS(h.config()), json.RawMessage(h.event(h.receive(1)))
		short, cancel := context.WithTimeout(t.Context(), 8990*time.Millisecond)
		defer cancel()
		wantError(t, f(short, event), "has only 8.99s but needs 9s")
		wantError(t, f(short, event), "raise it to that, and the visibility timeout to six times as much; otherwise")
		enough, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		if err := f(enough, event); err != nil {
			t.Error(err)
		}
		h.wantPaid(0, "a")
	})
}

func TestProcessExitsIfCallOutlivesInvocation(t *testing.T) {
	t.Parallel()
	for _, who := range []string{"handler", "lookup function", "scheduled run's lookup function"} {
		// With the short limit, the consumer's own timeout expires before the invocation's deadline.
		for _, limit := range []time.Duration{time.Second, time.Minute} {
			inBubble(t, "refunds", func(t *testing.T, h *harness) {
				frozen, flushes := make(chan struct{}), 0
				defer func() { close(frozen); <-time.After(time.Hour) }()
				h.change = func(c *consumer.Config) { c.Dedupe.Lease, c.Reconciler.LookupTimeout = limit, limit }
				h.lookedUp = func(context.Context) error { <-frozen; return nil }
				h.before = func(ctx context.Context, _ string) error { return h.lookedUp(ctx) }
				h.send("a")
				if who != "handler" {
					h.before = failOnce("a", errBank)
					h.deliver(mapping{}, h.process(), h.receive(1))
					<-time.After(10 * time.Minute)
				}
				event := h.event(h.receive(1))
				if who == "scheduled run's lookup function" {
					event = schedule
				}
				h.flush = append(h.flush, func(context.Context) error { flushes++; return nil })
				wantError(t, h.invoke(h.process(), event), "exiting because")
				if h.exits.Load() != 1 || flushes != 1 {
					t.Errorf("%s: got %d exits and %d flushes, want one of each", who, h.exits.Load(), flushes)
				}
			})
		}
	}
}

// goroutines returns the number of goroutines in the current synctest bubble.
func goroutines() int {
	synctest.Wait()
	stacks := make([]byte, 8<<20)
	all := string(stacks[:runtime.Stack(stacks, true)])
	head, _, _ := strings.Cut(all, "\n")
	return strings.Count(all, head[strings.Index(head, "synctest bubble"):])
}

type slowSink struct {
	each    time.Duration
	entries atomic.Int64
}

func (s *slowSink) Append(ctx context.Context, entries []audit.Entry) error {
	defer s.entries.Add(int64(len(entries)))
	return takes(s.each)(ctx, "")
}

func TestInvocationFlushesBuffersAndLeaksNoGoroutines(t *testing.T) {
	t.Parallel()
	inBubble(t, "refunds", func(t *testing.T, h *harness) {
		sink := &slowSink{each: 300 * time.Millisecond}
		trail := must(audit.New(sink, audit.Config{}))
		defer func() { _ = trail.Close(t.Context()) }()
		var buffered, exported atomic.Int64
		h.change = func(c *consumer.Config) {
			c.Dedupe.Observe, c.Observe = trail.Observe, func(context.Context, consumer.Event) { buffered.Add(1) }
		}
		h.flush = append(h.flush, trail.Flush,
			func(context.Context) error { exported.Add(buffered.Swap(0)); return nil })
		h.after = failOnce("b", errBank)
		h.server.Inject(awstest.Delay("DeleteMessageBatch", time.Second, 0))
		h.send("a", "b")
		f, before := h.process(), goroutines()
		for _, event := range []string{h.event(h.receive(10)), schedule} {
			entries := sink.entries.Load()
			_ = h.invoke(f, event)
			left := goroutines() - before
			if left != 0 || trail.Counts().Waiting != 0 || sink.entries.Load() == entries {
				t.Errorf("got %d leaked goroutines and audit counts %+v, want a full flush", left, trail.Counts())
			}
			<-time.After(10 * time.Minute)
		}
		if exported.Load() != 2 {
			t.Errorf("got %d exported events, want 2", exported.Load())
		}
	})
}

func TestHangingFlushFailsInvocationBeforeDeadline(t *testing.T) {
	t.Parallel()
	inBubble(t, "refunds", func(t *testing.T, h *harness) {
		second := errors.New("not called")
		h.before = takes(time.Hour)
		trail := must(audit.New(&slowSink{each: time.Hour}, audit.Config{Logger: h.config().Logger}))
		defer func() { _ = trail.Close(t.Context()) }()
		h.change = func(c *consumer.Config) { c.Dedupe.Observe = trail.Observe }
		h.flush = append(h.flush, trail.Flush,
			func(ctx context.Context) error { second = ctx.Err(); return nil })
		h.send("a")
		wantError(t, h.invoke(h.process(), h.event(h.receive(1))), "entries have not been appended yet")
		if second != nil || h.exits.Load() != 0 {
			t.Errorf("got %v and %d exits, want time for the second flush, and no exit", second, h.exits.Load())
		}
	})
}

// hangFor makes the payment for the given refund hang. The call returns once its context is done, as the guide
// requires.
func (h *harness) hangFor(slow string) (runs *int) {
	runs = new(int)
	h.allowReceives("100")
	h.change = func(c *consumer.Config) { c.Recovery = dedupe.SameKey(24 * time.Hour) }
	h.before = func(ctx context.Context, id string) error {
		if id != slow {
			return nil
		}
		*runs++
		<-ctx.Done()
		return ctx.Err()
	}
	return runs
}

func (h *harness) record(id string) store.Record {
	return must(h.config().Store.Load(h.t.Context(), store.Key{Operation: "refund", ID: id}))
}

func TestHandlerTimeoutCountsAsAttempt(t *testing.T) {
	t.Parallel()
	inBubble(t, "refunds.fifo", func(t *testing.T, h *harness) {
		runs, began := h.hangFor("slow"), time.Now()
		h.change = func(c *consumer.Config) { c.Recovery, c.MaxAttempts = dedupe.SameKey(24*time.Hour), 25 }
		h.send("slow")
		h.send(numbered(9)...)
		h.poll(mapping{})
		h.wantPaid(1, numbered(9)...)
		listed := h.record("slow").Attention.Reasons != 0
		if took := time.Since(began); *runs != 25 || !listed || took < time.Hour {
			t.Errorf("got %d runs in %v, listed: %t; want 25 with backoff and a listed record", *runs, took, listed)
		}
	})
}

func TestTimeoutAfterLateStartDoesNotCountAsAttempt(t *testing.T) {
	t.Parallel()
	inBubble(t, "refunds.fifo", func(t *testing.T, h *harness) {
		runs := h.hangFor("late")
		hang := h.before
		h.before = func(ctx context.Context, id string) error {
			_ = takes(3*time.Second)(ctx, id)
			return hang(ctx, id)
		}
		h.send("a", "b", "c", "d", "late")
		h.deliver(mapping{}, h.process(), h.receive(10))
		if attempts := h.record("late").Retry.Attempt; *runs != 1 || attempts != 0 {
			t.Errorf("got %d runs and %d attempts, want 1 and 0", *runs, attempts)
		}
	})
}

// Each redelivery of the first message in a FIFO group also raises the receive count of the messages behind it.
func TestFailingFIFOHeadDoesNotDeadLetterRestOfGroup(t *testing.T) {
	t.Parallel()
	inBubble(t, "refunds.fifo", func(_ *testing.T, h *harness) {
		h.before = func(_ context.Context, id string) error {
			return map[string]error{"unavailable": dedupe.Unavailable(errBank)}[id]
		}
		h.send("unavailable")
		h.send(numbered(9)...)
		h.poll(mapping{})
		h.wantPaid(1, numbered(9)...)
	})
}
