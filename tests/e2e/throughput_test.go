package e2e_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store/memstore"
)

const receiveTime = 10 * time.Millisecond

// throughput returns the messages a second of a consumer that works off a backlog.
func throughput(t *testing.T, workers int, handlerTime, deleteTime time.Duration) (rate float64) {
	t.Helper()
	const messages = 1500
	inCloud(t, func(t *testing.T, h *harness) {
		h.cloud.sendMany("k", messages)
		h.cloud.server.Inject(awstest.Delay("ReceiveMessage", 0, receiveTime))
		if deleteTime > 0 {
			h.cloud.server.Inject(awstest.Delay("DeleteMessageBatch", 0, deleteTime))
		}
		ctx, stop := context.WithTimeout(t.Context(), time.Minute)
		defer stop()
		var handled atomic.Int64
		start := time.Now()
		handler := consumer.JSON(func(context.Context, *dedupe.Operation, struct{}) (bool, error) {
			elapse(handlerTime)
			if handled.Add(1) == messages {
				rate = messages / time.Since(start).Seconds()
				stop()
			}
			return true, nil
		})
		c, err := workertest.NewConsumer("refund", h.cloud.source(), memstore.New(), handler, consumer.Config{
			Recovery: dedupe.AtLeastOnce(), Workers: workers, Logger: slog.New(slog.DiscardHandler),
		})
		if err != nil {
			t.Fatal(err)
		}
		if err := c.Run(ctx); err != nil {
			t.Fatal(err)
		}
		h.cloud.wantEmpty()
		if n := h.cloud.server.CallCount("ChangeMessageVisibilityBatch"); n > 0 {
			t.Errorf("%d calls handed messages back, want none", n)
		}
		t.Logf("%d workers: %.0f messages a second, %d receives",
			workers, rate, h.cloud.server.CallCount("ReceiveMessage"))
	})
	return rate
}

func TestUSR28_ThroughputGrowsWithWorkers(t *testing.T) {
	basetest.SkipIfShort(t)
	oneAtATime := 10 / receiveTime.Seconds() // at best
	rate := func(workers int) float64 { return throughput(t, workers, time.Millisecond, 0) }
	few, some, many := rate(16), rate(64), rate(256)
	if some < 2.5*oneAtATime || some <= few || many <= some {
		t.Errorf("got %.0f, %.0f and %.0f messages a second, want growth and at least %.0f with 64 workers",
			few, some, many, 2.5*oneAtATime)
	}
}

func TestHandlersDoNotWaitForTheBroker(t *testing.T) {
	basetest.SkipIfShort(t)
	const workers, handlerTime = 64, 20 * time.Millisecond
	best := workers / handlerTime.Seconds()
	if got := throughput(t, workers, handlerTime, receiveTime); got < 0.6*best {
		t.Errorf("got %.0f messages a second, want at least 60 %% of %.0f", got, best)
	}
}

func TestOPS06_SlowAcksCannotFillTheWorker(t *testing.T) {
	inCloud(t, func(t *testing.T, h *harness) {
		h.Config.Workers = 5
		h.cloud.sendMany("k", 200)
		h.cloud.server.Inject(awstest.Delay("DeleteMessageBatch", 0, time.Second))
		w, most := h.StartWorker(), 0
		for range 50 {
			elapse(100 * time.Millisecond)
			most = max(most, w.Health().InFlight)
		}
		w.Stop()
		if most != 3*5+20 {
			t.Errorf("held up to %d messages, want 35", most)
		}
	})
}

func TestOPS06_PrefetchEndsWhenHandlersSlowDown(t *testing.T) {
	inCloud(t, func(t *testing.T, h *harness) {
		h.Config.Workers = 5
		h.cloud.sendMany("k", 200)
		slowAfter(h, 50)
		w := h.StartWorker()
		elapse(900 * time.Millisecond)
		before := w.Health().InFlight
		elapse(5 * time.Second)
		if after := w.Health().InFlight; before <= 15 || after > 5+5 {
			t.Errorf("held %d messages and then %d, want more than 15 and then at most 10", before, after)
		}
		w.Stop()
	})
}

func TestOPS06_PrefetchEndsWhenTheWorkerIsIdle(t *testing.T) {
	inCloud(t, func(t *testing.T, h *harness) {
		h.cloud.sendMany("quick", 5)
		slowAfter(h, 5)
		w := h.StartWorker()
		elapse(time.Minute)
		h.cloud.sendMany("slow", 100)
		elapse(900 * time.Millisecond)
		if held := w.Health().InFlight; held != 16 {
			t.Errorf("held %d messages, want 16", held)
		}
		w.Stop()
	})
}

// slowAfter makes the first n handlers quicker than an ack. Later ones take a second.
func slowAfter(h *harness, n int32) {
	h.cloud.server.Inject(awstest.Delay("DeleteMessageBatch", 0, receiveTime))
	var runs atomic.Int32
	h.Handle = func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
		if runs.Add(1) <= n {
			return "done", nil
		}
		return "done", wait(ctx, time.Second)
	}
}

// slowKeysTake makes handlers take d if their key begins with "slow", and 10 ms otherwise.
func slowKeysTake(d time.Duration) workertest.Handler {
	return func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
		if strings.HasPrefix(op.Key().ID, "slow") {
			return "done", wait(ctx, d)
		}
		return "done", wait(ctx, 10*time.Millisecond)
	}
}

// sendAtOnce lets a waiting poll get all n messages.
func (c *cloud) sendAtOnce(prefix string, n int) {
	c.t.Helper()
	in := &sqs.SendMessageBatchInput{QueueUrl: &c.queue}
	for i := range n {
		key := fmt.Sprint(prefix, i)
		in.Entries = append(in.Entries, types.SendMessageBatchRequestEntry{
			Id: &key, MessageBody: new(`{}`),
			MessageAttributes: map[string]types.MessageAttributeValue{queue.DefaultKeyAttribute: stringValue(key)},
		})
	}
	if _, err := c.sqs.SendMessageBatch(c.t.Context(), in); err != nil {
		c.t.Fatal(err)
	}
}

// The first process is new, or has been idle since its quick jobs.
func TestLongJobsReachIdleProcesses(t *testing.T) {
	basetest.SkipIfShort(t)
	for _, quick := range []int{0, 50} {
		inCloud(t, func(t *testing.T, h *harness) {
			h.cloud.maxReceives(1)
			h.Config.Workers, h.Handle = 2, slowKeysTake(8*time.Minute)
			defer h.StartWorker().Stop()
			for i := range quick {
				h.cloud.keyed(fmt.Sprint("quick", i), `{}`)
				elapse(20 * time.Millisecond)
			}
			elapse(time.Minute)
			h.cloud.sendAtOnce("slow", 6)
			for range 2 {
				elapse(5 * time.Second)
				defer h.StartWorker().Stop()
			}
			elapse(9 * time.Minute)
			h.cloud.wantEmpty()
		})
	}
}

// The handlers turn slow while the worker has prefetched messages, and more polls are under way.
func TestPrefetchedMessagesGoBackOnlyIfTheyCanSpareAReceive(t *testing.T) {
	basetest.SkipIfShort(t)
	for maxReceives, goBack := range map[int]bool{1: false, 3: false, 4: true} {
		inCloud(t, func(t *testing.T, h *harness) {
			h.cloud.maxReceives(maxReceives)
			h.cloud.server.Inject(awstest.Delay("ReceiveMessage", 0, 90*time.Millisecond))
			h.Config.Workers, h.Handle = 20, slowKeysTake(time.Minute)
			h.cloud.sendMany("quick", 150)
			h.cloud.sendMany("slow", 80)
			w := h.StartWorker()
			defer w.Stop()
			elapse(10 * time.Second)
			if held := w.Health().InFlight; (held == 20) != goBack {
				t.Errorf("maxReceiveCount %d: 20 handlers hold %d messages", maxReceives, held)
			}
			for _, m := range h.cloud.left() {
				if m.ReceiveCount > 1 || m.ReceiveCount == 1 && !m.InFlight && !goBack {
					t.Fatalf("maxReceiveCount %d: got %+v, want no receive wasted", maxReceives, m)
				}
			}
			elapse(5 * time.Minute)
			h.cloud.wantEmpty()
		})
	}
}

func TestFIFOBacklogKeepsHandlersBusy(t *testing.T) {
	inFIFOCloud(t, func(t *testing.T, h *harness) {
		h.Config.Workers, h.Handle = 12, workertest.SlowHandler(12*time.Second)
		for i := range 120 {
			h.cloud.toGroup(fmt.Sprint("g", i%12), fmt.Sprint("k", i))
		}
		defer h.StartWorker().Stop()
		elapse(125 * time.Second)
		h.cloud.wantEmpty()
		h.Mu.Lock()
		defer h.Mu.Unlock()
		if len(h.Events) != 120 {
			t.Errorf("got %d deliveries, want one for each of 120 messages", len(h.Events))
		}
	})
}

func TestAcksLingerUntilTheirBatchIsFull(t *testing.T) {
	inCloud(t, func(t *testing.T, h *harness) {
		h.Config.Workers, h.Handle = 1, workertest.SlowHandler(50*time.Millisecond)
		h.cloud.sendMany("k", 13) // The eleventh ends after 550 ms.
		defer h.StartWorker().Stop()
		for _, want := range []int{3, 3, 0} {
			if elapse(700 * time.Millisecond); len(h.cloud.left()) != want {
				t.Fatalf("got %d messages in the queue, want %d", len(h.cloud.left()), want)
			}
		}
		if n := h.cloud.server.CallCount("DeleteMessageBatch"); n != 2 {
			t.Errorf("got %d calls for 13 acks, want 2", n)
		}
		h.Mu.Lock()
		defer h.Mu.Unlock()
		if took := h.Events[12].Duration; took > 500*time.Millisecond {
			t.Errorf("got a duration of %v, want it without the lingering", took)
		}
	})
}

func TestAcksThatDoNotLinger(t *testing.T) {
	soonEmpty := func(h *harness) {
		elapse(time.Millisecond)
		h.cloud.wantEmpty()
	}
	inFIFOCloud(t, func(_ *testing.T, h *harness) {
		h.cloud.toGroup("g", "fifo")
		defer h.StartWorker().Stop()
		soonEmpty(h)
	})
	inCloud(t, func(_ *testing.T, h *harness) {
		h.cloud.sendMany("stop", 3)
		w := h.StartWorker()
		defer w.Stop()
		elapse(time.Millisecond)
		w.Cancel()
		soonEmpty(h)
	})
	inCloud(t, func(t *testing.T, h *harness) {
		h.cloud.sendMany("batch", 3)
		source, began := h.cloud.source(), time.Now()
		h.Open, h.Source = nil, source
		batch, err := source.Receive(t.Context(), 10)
		if err == nil {
			_, err = h.NewConsumer().HandleBatch(t.Context(), batch)
		}
		if took := time.Since(began); err != nil || took > 0 {
			t.Errorf("Handle returned %v after %v, want nil at once", err, took)
		}
		soonEmpty(h)
	})
}

func TestStartWarnsIfVisibilityDelaysATakeover(t *testing.T) {
	for visibility, want := range map[time.Duration]bool{2 * time.Minute: false, 10 * time.Minute: true} {
		inCloud(t, func(t *testing.T, h *harness) {
			var log page
			h.Config.Logger, h.cloud.access.VisibilityTimeout = slog.New(slog.NewTextHandler(&log, nil)), visibility
			h.RunWorkerFor(time.Second)
			if strings.Contains(log.String(), "sqs.Config.VisibilityTimeout") != want {
				t.Errorf("visibility %v: got the log %q, want a warning: %v", visibility, &log, want)
			}
		})
	}
}
