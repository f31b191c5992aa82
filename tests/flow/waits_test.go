//go:build long && !race

package flow_test

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

const fleet = 5 // processes

// A deliveryLog records how and when the workers settled each delivery.
type deliveryLog struct {
	h      *harness
	events []consumer.Event
	acks   []time.Duration // as harness.now reports them
}

func (l *deliveryLog) observe(_ context.Context, e consumer.Event) {
	l.h.locked(func() {
		l.events = append(l.events, e)
		if e.Disposition == queue.Acked {
			l.acks = append(l.acks, l.h.now())
		}
	})
}

// awaitAcks waits for n acks. It returns the time of the last one, and the number of deliveries until then.
func (l *deliveryLog) awaitAcks(n int) (last time.Duration, deliveries float64) {
	l.h.until(func() bool { return len(l.acks) >= n })
	l.h.locked(func() { last, deliveries = slices.Max(l.acks), float64(len(l.events)) })
	return last, deliveries
}

func (h *harness) recordStore() store.Store {
	return must(dynamo.New(dynamodb.NewFromConfig(awsConfig(h.server.Client())), "records", dynamo.Config{}))
}

func (h *harness) writes() float64 {
	return float64(h.server.CallCount("PutItem") + h.server.CallCount("UpdateItem"))
}

// inOneStep is a handler whose step has the operation's name, as reconcile.Lookup requires.
func (h *harness) inOneStep(ctx context.Context, op *dedupe.Operation, j job) (string, error) {
	return dedupe.Step(ctx, op, operation, func(ctx context.Context, key string) (string, error) {
		return h.callProvider(ctx, key, j)
	})
}

// doJob calls Do with the key and the request that a worker would use for j's message.
func (h *harness) doJob(j job, recovery dedupe.Recovery) dedupe.Reply[string] {
	client := must(dedupe.NewClient(h.recordStore(), dedupe.Config{}))
	key := dedupe.Key{Operation: operation, ID: strconv.Itoa(j.N)}
	reply, _ := dedupe.Do(h.ctx, client, key, must(json.Marshal(j)), recovery,
		func(ctx context.Context, op *dedupe.Operation) (string, error) { return h.inOneStep(ctx, op, j) })
	return reply
}

// sendDuplicates starts the jobs outside the workers, and then sends their messages while they run.
func (h *harness) sendDuplicates(jobs []job) (sentAt time.Duration) {
	const headStart = 100 * time.Millisecond
	for _, j := range jobs {
		j.Sent = time.Now().Add(headStart)
		h.running.Go(func() { h.doJob(j, dedupe.SameKey(72*time.Hour)) })
	}
	time.Sleep(headStart)
	h.send(jobs...)
	return h.now()
}

// startObserved starts n workers, and gives them time to join their consumer group.
func (h *harness) startObserved(n int, cfg consumer.Config) (*deliveryLog, process) {
	log := &deliveryLog{h: h}
	cfg.Observe, cfg.Handler = log.observe, consumer.JSON(h.inOneStep)
	p := h.start(n, cfg)
	time.Sleep(30 * time.Second)
	h.server.ResetCalls()
	return log, p
}

func TestDuplicateLeavesSoonAfterItsTwinCompletes(t *testing.T) {
	t.Parallel()
	for name, config := range map[string]harnessConfig{
		"SQS": {}, "SQS, 3 receives": {maxReceives: 3}, "FIFO": {fifo: true}, "Kafka": {kafka: true},
	} {
		withHarness(t, config, func(w *harness) {
			w.title = "duplicate of a 2 s payment, " + name + ": "
			log, _ := w.startObserved(fleet, consumer.Config{})
			sentAt := w.sendDuplicates(w.newJobs(1, 2*time.Second, ""))
			ackedAt, deliveries := log.awaitAcks(1)
			w.atMost("seconds in the queue", (ackedAt - sentAt).Seconds(), 5)
			w.atMost("receives", deliveries, 1)
			w.note("writes, including the twin's", w.writes())
			w.note("reads", float64(w.server.CallCount("GetItem")))
			w.await(1)
		})
	}
}

// Whatever ends the rechecks, the duplicate comes back when the twin's first lease ends, as after an immediate nack.
func TestRecheckedDuplicateDoesNotReturnEarly(t *testing.T) {
	t.Parallel()
	const backoff = 50 * time.Second
	for _, c := range []struct {
		name             string
		work             time.Duration
		fails, shutsDown bool
	}{
		{"the twin takes 40 s", 40 * time.Second, false, false},
		{"the twin fails", 0, true, false},
		{"the worker shuts down", 40 * time.Second, false, true},
		{"the worker shuts down and the twin fails", 0, true, true},
	} {
		withHarness(t, harnessConfig{}, func(w *harness) {
			w.title = "duplicate, " + c.name + ": "
			w.providerErr = func(job) error {
				if c.fails && w.count(&w.calls) == 1 {
					time.Sleep(2 * time.Second)
					return dedupe.RetryAfter(errTimeout, backoff)
				}
				return nil
			}
			log, first := w.startObserved(1, consumer.Config{})
			sentAt := w.sendDuplicates(w.newJobs(1, c.work, ""))
			time.Sleep(time.Second / 2)
			w.start(fleet-1, consumer.Config{Observe: log.observe, Handler: consumer.JSON(w.inOneStep)})
			if c.shutsDown {
				first.shutDown()
			}
			ackedAt, deliveries := log.awaitAcks(1)
			w.atLeast("seconds until it returns", (ackedAt - sentAt).Seconds(), 2+backoff.Seconds())
			w.atMost("seconds in the queue", (ackedAt - sentAt).Seconds(), 75)
			w.atMost("receives", deliveries, 2)
		})
	}
}

// The twin's record is completed while its messages are still being sent.
func TestDuplicateLeavesTheOutboxToItsTwin(t *testing.T) {
	t.Parallel()
	withHarness(t, harnessConfig{}, func(w *harness) {
		w.title = "duplicate, the twin takes 2 s to send its outbox: "
		log, sends := &deliveryLog{h: w}, 0
		cfg := consumer.Config{Observe: log.observe, Workers: 1}
		cfg.Dedupe.Sender = outbox.SendFunc(func(context.Context, store.OutboxBatch) error {
			w.locked(func() { sends++ })
			time.Sleep(2 * time.Second)
			return nil
		})
		cfg.Handler = consumer.JSON(func(ctx context.Context, op *dedupe.Operation, j job) (string, error) {
			if _, err := w.inOneStep(ctx, op, j); err != nil {
				return "", err
			}
			return "done", outbox.Send(ctx, op, dedupe.OutboxMessage{To: "receipts", Body: []byte("{}")})
		})
		jobs := w.newJobs(1, 2*time.Second, "")
		w.start(2, cfg)
		w.send(jobs...)
		w.send(jobs...)
		ackedAt, _ := log.awaitAcks(2)
		w.atMost("sends", float64(w.count(&sends)), 1)
		w.atMost("seconds in the queue", ackedAt.Seconds(), 7)
	})
}

// One worker with one handler gets the duplicates, and then a healthy message. The duplicates' first claims take 10 ms
// each, whether or not they are rechecked.
func TestHealthyMessageDoesNotWaitBehindDuplicates(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name string
		harnessConfig
		duplicates int
		sameGroup  bool
		seconds    float64
	}{
		{"one duplicate", harnessConfig{}, 1, false, 0.1},
		{"100 duplicates", harnessConfig{}, 100, false, 1.5},
		{"100 duplicates in ten FIFO groups", harnessConfig{fifo: true}, 100, false, 1},
		{"100 duplicates on Kafka", harnessConfig{kafka: true}, 100, false, 1.2},
		{"one with its record key, and a retry topic", harnessConfig{kafka: true, retryTopic: true}, 1, true, 0.1},
	} {
		withHarness(t, c.harnessConfig, func(w *harness) {
			w.startObserved(1, consumer.Config{Workers: 1})
			duplicates, healthy := w.newJobs(c.duplicates, 30*time.Second, ""), w.newJobs(1, 0, "healthy")
			if c.sameGroup {
				healthy[0].Group = duplicates[0].Group
			}
			sentAt := w.sendDuplicates(duplicates)
			w.send(healthy...)
			w.atMost("wait: seconds for a healthy message behind "+c.name,
				(w.paidAt("healthy", 1, time.Hour) - sentAt).Seconds(), c.seconds)
		})
	}
}

func TestBatchDoesNotWaitForTwin(t *testing.T) {
	t.Parallel()
	withHarness(t, harnessConfig{}, func(w *harness) {
		log := &deliveryLog{h: w}
		w.sendDuplicates(w.newJobs(1, 2*time.Second, ""))
		w.invokeUntilEmpty(consumer.Config{Observe: log.observe, Handler: consumer.JSON(w.inOneStep)}, time.Hour)
		w.atMost("wait: seconds that a duplicate adds to a Lambda batch", log.events[0].Duration.Seconds(), 0.1)
	})
}

// loseResponses makes the first n calls time out, and returns a recovery whose lookups take the given time.
func (h *harness) loseResponses(n int, maxLatency, takes time.Duration, found bool) dedupe.Recovery {
	h.providerErr = func(job) error {
		if h.count(&h.calls) <= n {
			return errTimeout
		}
		return nil
	}
	return reconcile.Lookup(maxLatency, func(context.Context, reconcile.Query) (string, bool, error) {
		time.Sleep(takes)
		if !found {
			return "", false, nil
		}
		return "done", true, nil
	}).WithMaxSearchLag(0)
}

// lookupDueAfter is the time from a claim to its lookup: the lease, maxLatency and the allowed clock skew.
func lookupDueAfter(maxLatency time.Duration) time.Duration {
	return time.Minute + maxLatency + 5*time.Second
}

func TestWorkerSettlesLostResponseSoonAfterItsLookup(t *testing.T) {
	t.Parallel()
	const usual, quick = 2 * time.Minute, 200 * time.Millisecond
	for _, c := range []struct {
		name string
		harnessConfig
		maxLatency, takes time.Duration
		found             bool
		seconds           float64
	}{
		{"SQS", harnessConfig{}, usual, quick, true, 5},
		{"SQS, not found", harnessConfig{}, usual, quick, false, 5},
		{"SQS, 8 receives", harnessConfig{maxReceives: 8}, usual, quick, true, 5},
		{"SQS, 5 receives, none to spare", harnessConfig{maxReceives: 5}, usual, quick, true, 5},
		{"SQS, maxLatency of an hour", harnessConfig{}, time.Hour, quick, true, 5},
		{"SQS, a lookup of 6 s", harnessConfig{}, usual, 6 * time.Second, true, 10},
		{"SQS, a lookup of 16 s", harnessConfig{}, usual, 16 * time.Second, true, 25},
		{"FIFO", harnessConfig{fifo: true}, usual, quick, true, 5},
		{"Kafka", harnessConfig{kafka: true}, usual, quick, true, 5},
		{"Kafka with a retry topic", harnessConfig{kafka: true, retryTopic: true}, usual, quick, true, 10},
		{
			"Kafka with a retry topic, a lookup of 6 s",
			harnessConfig{kafka: true, retryTopic: true},
			usual, 6 * time.Second, true, 10,
		},
	} {
		withHarness(t, c.harnessConfig, func(w *harness) {
			w.title = "lost response, " + c.name + ": "
			recovery := w.loseResponses(1, c.maxLatency, c.takes, c.found)
			log, _ := w.startObserved(fleet, consumer.Config{Recovery: recovery})
			dueAt := w.now() + lookupDueAfter(c.maxLatency)
			w.add(1, 0, "")
			ackedAt, deliveries := log.awaitAcks(1)
			w.atMost("seconds after the lookup is due", (ackedAt - dueAt).Seconds(), c.seconds)
			w.atLeast("seconds left for the lookup", (ackedAt - dueAt).Seconds(), c.takes.Seconds())
			w.atMost("events", deliveries, 2)
		})
	}
}

// The timeout ends before the message returns, or while it could be waiting for a lookup in the worker.
func TestUnknownTimeoutLeavesTheLookupItsMargin(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ timeout, takes time.Duration }{
		{3 * time.Minute, 6 * time.Second}, {195 * time.Second, 15 * time.Second},
	} {
		withHarness(t, harnessConfig{}, func(w *harness) {
			w.title = fmt.Sprintf("lost response, UnknownTimeout of %v, a lookup of %v: ", c.timeout, c.takes)
			recovery := w.loseResponses(1, 2*time.Minute, c.takes, true)
			w.startObserved(1, consumer.Config{Recovery: recovery, UnknownTimeout: c.timeout})
			w.add(1, 0, "")
			time.Sleep(5 * time.Minute)
			w.atMost("dead letters", float64(w.deadLetters()), 0)
		})
	}
}

// The payment needs all five receives, so the message must not be in the worker that shuts down.
func TestShutdownDuringLookupCostsNoScarceReceive(t *testing.T) {
	t.Parallel()
	const maxLatency = 2 * time.Minute
	withHarness(t, harnessConfig{maxReceives: 5}, func(w *harness) {
		w.title = "four lost responses and a shutdown, 5 receives: "
		cfg := consumer.Config{Recovery: w.loseResponses(4, maxLatency, 10*time.Second, false)}
		_, first := w.startObserved(1, cfg)
		w.add(1, 0, "")
		time.Sleep(lookupDueAfter(maxLatency) + 8*time.Second)
		first.shutDown()
		w.startObserved(1, cfg)
		w.until(func() bool { return len(w.runs) > 0 || w.deadLetters() > 0 })
		w.atMost("dead letters", float64(w.deadLetters()), 0)
	})
}

// If the message returned before the second lookup, it would need another receive.
func TestShutdownDuringRecheckKeepsTheWaitForTheNextLookup(t *testing.T) {
	t.Parallel()
	const maxLatency = 2 * time.Minute
	withHarness(t, harnessConfig{}, func(w *harness) {
		w.title = "lost response, a failed lookup and a shutdown: "
		w.loseResponses(1, maxLatency, 0, true)
		lookups := 0
		recovery := reconcile.Lookup(maxLatency, func(context.Context, reconcile.Query) (string, bool, error) {
			if w.locked(func() { lookups++ }); w.count(&lookups) == 1 {
				return "", false, errTimeout
			}
			return "done", true, nil
		})
		log, first := w.startObserved(1, consumer.Config{Recovery: recovery})
		w.add(1, 0, "")
		time.Sleep(lookupDueAfter(maxLatency) + 10*time.Second)
		first.shutDown()
		w.start(1, consumer.Config{Recovery: recovery, Observe: log.observe, Handler: consumer.JSON(w.inOneStep)})
		_, deliveries := log.awaitAcks(1)
		w.atMost("receives", deliveries, 3)
	})
}

// The margin of a long maxLatency covers the second lookup too. The payment needs all eight receives.
func TestRecheckDuringSecondLookupCostsNoReceive(t *testing.T) {
	t.Parallel()
	const maxLatency, receives = 10 * time.Minute, 8
	inCase(t, "seven lost responses and a failed lookup, 8 receives", harnessConfig{
		maxReceives: receives, visibility: 60,
	}, func(w *harness) {
		w.loseResponses(receives-1, maxLatency, 0, false)
		lookups := 0
		recovery := reconcile.Lookup(maxLatency, func(context.Context, reconcile.Query) (string, bool, error) {
			if w.locked(func() { lookups++ }); w.count(&lookups) == 1 {
				return "", false, errTimeout
			}
			if w.count(&lookups) == 2 {
				time.Sleep(25 * time.Second)
			}
			return "", false, nil
		}).WithMaxSearchLag(0)
		w.startObserved(1, consumer.Config{Recovery: recovery})
		w.add(1, 0, "")
		time.Sleep(3 * time.Hour)
		w.atMost("dead letters", float64(w.deadLetters()), 0)
		w.atLeast("completed", float64(w.completed()), 1)
	})
}

// Each lookup takes a second, so most of these messages return before theirs has started.
func TestQueuedLookupsCostNoReceives(t *testing.T) {
	t.Parallel()
	const n, maxLatency = 60, 2 * time.Minute
	withHarness(t, harnessConfig{}, func(w *harness) {
		w.title = fmt.Sprintf("%d lost responses at once, one worker: ", n)
		log, _ := w.startObserved(1, consumer.Config{Recovery: w.loseResponses(n, maxLatency, time.Second, true)})
		dueAt := w.now() + lookupDueAfter(maxLatency)
		w.add(n, 0, "")
		ackedAt, deliveries := log.awaitAcks(n)
		w.atMost("seconds after the lookups are due", (ackedAt - dueAt).Seconds(), 40)
		w.atMost("receives per message", deliveries/n, 2)
		w.note("writes per message", w.writes()/n)
	})
}

// After a burst, "not found" does not count until the search has caught up, which it never does here.
func TestHeldOutcomesAreNotRechecked(t *testing.T) {
	t.Parallel()
	const n, maxLatency = 40, 2 * time.Minute
	withHarness(t, harnessConfig{}, func(w *harness) {
		w.title = fmt.Sprintf("%d outcomes held for 20 minutes: ", n)
		log, _ := w.startObserved(fleet, consumer.Config{Recovery: w.loseResponses(n, maxLatency, 0, false)})
		w.add(n, 0, "")
		time.Sleep(20 * time.Minute)
		var deliveries int
		w.locked(func() { deliveries = len(log.events) })
		w.note("retried", float64(w.count(&w.calls)-n))
		w.atMost("receives per message", float64(deliveries)/n, 17)
		w.atMost("writes per message", w.writes()/n, 100)
	})
}

func TestDoSettlesLostResponseSoonAfterItsLookupIsDue(t *testing.T) {
	t.Parallel()
	for _, maxLatency := range []time.Duration{2 * time.Minute, time.Hour} {
		withHarness(t, harnessConfig{}, func(w *harness) {
			w.title = fmt.Sprintf("lost response, Do, maxLatency of %v: ", maxLatency)
			recovery := w.loseResponses(1, maxLatency, 200*time.Millisecond, true)
			dueAt, calls := w.now()+lookupDueAfter(maxLatency), 1.0
			for reply := w.doJob(job{}, recovery); reply.Action == dedupe.ActionRetry; calls++ {
				time.Sleep(reply.RetryAfter)
				reply = w.doJob(job{}, recovery)
			}
			w.atMost("seconds after the lookup is due", (w.now() - dueAt).Seconds(), 10)
			w.atMost("calls", calls, 3) // RetryAfter is at most an hour.
		})
	}
}
