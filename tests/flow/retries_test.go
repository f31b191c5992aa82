//go:build long && !race

package flow_test

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
)

// These cases use an ordinary queue, and a handler that never returns dedupe.Unavailable.

const (
	sqsDefaultVisibility = 30 // seconds
	refunds              = 20
)

func ordinaryQueue(maxReceives int) harnessConfig {
	return harnessConfig{visibility: sqsDefaultVisibility, maxReceives: maxReceives}
}

// A jobHandler is the function passed to [consumer.Call].
type jobHandler = func(ctx context.Context, key string, j job) (string, error)

// startPlainLoop starts n goroutines that each receive one message at a time, delete it if handle succeeds, and
// otherwise leave it to be redelivered.
func (h *harness) startPlainLoop(n int, handle jobHandler) {
	in := &awssqs.ReceiveMessageInput{QueueUrl: &h.url, WaitTimeSeconds: 20}
	for range n {
		h.running.Go(func() {
			for {
				out, err := h.queues.ReceiveMessage(h.ctx, in)
				if err != nil {
					return
				}
				for _, m := range out.Messages {
					var j job
					must(0, json.Unmarshal([]byte(*m.Body), &j))
					if _, err := handle(h.ctx, strconv.Itoa(j.N), j); err == nil {
						done := &awssqs.DeleteMessageInput{QueueUrl: &h.url, ReceiptHandle: m.ReceiptHandle}
						_, _ = h.queues.DeleteMessage(h.ctx, done) // This fails only once the test is over.
					}
				}
			}
		})
	}
}

// A failingBank simulates an outage in which 60% of requests get a 503, 20% a connection reset and 20% a timeout. For
// one in five resets and timeouts, the payment goes through anyway. The bank's search is also down during the outage.
// The maps are guarded by the harness's lock.
type failingBank struct {
	h        *harness
	end      time.Duration
	rngs     map[int]*rand.Rand // one per job, so that responses don't depend on goroutine scheduling
	payments map[string]int     // number of payments per idempotency key
}

func (h *harness) bankDownUntil(end time.Duration) *failingBank {
	return &failingBank{h, end, map[int]*rand.Rand{}, map[string]int{}}
}

func (b *failingBank) refund(ctx context.Context, key string, j job) (string, error) {
	if b.h.now() >= b.end {
		b.h.locked(func() { b.payments[key]++ })
		return key, b.h.work(ctx, j)
	}
	takes := payment
	b.h.locked(func() {
		if b.rngs[j.N] == nil {
			b.rngs[j.N] = rand.New(rand.NewPCG(5, uint64(j.N)))
		}
		percentile := b.rngs[j.N].IntN(100)
		if percentile >= 60 && b.rngs[j.N].IntN(5) == 0 {
			b.payments[key]++
		}
		if percentile >= 80 {
			takes = 30 * time.Second
		}
	})
	if err := workertest.SleepContext(ctx, takes); err != nil {
		return "", err
	}
	return "", workertest.ErrUnclassified
}

func (b *failingBank) search(_ context.Context, q reconcile.Query) (id string, found bool, err error) {
	if b.h.now() < b.end {
		return "", false, workertest.ErrUnclassified
	}
	b.h.locked(func() { found = b.payments[q.DownstreamKey] > 0 })
	return q.DownstreamKey, found, nil
}

// sendRefunds spreads the refunds evenly over the outage.
func (b *failingBank) sendRefunds() {
	for range refunds {
		b.h.add(1, payment, "refund")
		time.Sleep(b.end / refunds)
	}
}

func (h *harness) awaitEmptyQueue() { h.until(func() bool { return h.left() == 0 }) }

// The retry delays add up to at least 150 s with a maxReceiveCount of 3, and to at least 42 minutes with 5 or more. If
// every backoff were as short as possible, 50 attempts would last only 3.5 hours, but on average they last 5.2 hours,
// with a standard deviation of 9 minutes.
func TestRetriesOutlastAnOutageOnAnOrdinaryQueue(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name string
		harnessConfig
		lasts   time.Duration
		minutes float64 // the longest retry delay plus a margin
	}{
		{"40 s, 3 receives", ordinaryQueue(3), 40 * time.Second, 3},
		{"30 minutes, 5 receives", ordinaryQueue(5), 30 * time.Minute, 37},
		{"30 minutes, 10 receives", ordinaryQueue(10), 30 * time.Minute, 37},
		{"four hours, 100 receives", ordinaryQueue(100), 4 * time.Hour, 12},
		{"four hours, Kafka", harnessConfig{kafka: true}, 4 * time.Hour, 12},
	} {
		c.heavy = c.lasts > time.Minute
		title := "503s, resets and timeouts for " + c.name
		inCase(t, title, c.harnessConfig, func(w *harness) {
			bank := w.bankDownUntil(c.lasts)
			w.start(1, consumer.Config{Handler: consumer.Call(bank.refund)})
			bank.sendRefunds()
			last := w.paidAt("refund", refunds, c.lasts+time.Hour)
			w.atMost("dead letters out of 20", float64(w.deadLetters()), 0)
			w.atMost("minutes to drain the backlog", (last - c.lasts).Minutes(), c.minutes)
		})
		if c.kafka {
			continue
		}
		c.heavy = true
		inCase(t, title+", plain loop", c.harnessConfig, func(w *harness) {
			bank := w.bankDownUntil(c.lasts)
			w.startPlainLoop(16, bank.refund)
			bank.sendRefunds()
			w.awaitEmptyQueue()
			w.note("dead letters out of 20", float64(w.deadLetters()))
		})
	}
}

// The default 50 attempts last less than seven hours. Retries must continue beyond that, because without a dead-letter
// queue the job could never be redriven.
func TestJobWithoutDeadLetterQueueSurvivesEightHourOutage(t *testing.T) {
	t.Parallel()
	const jobs, lasts = 5, 8 * time.Hour
	for _, platform := range []string{"worker", "Lambda", "plain loop"} {
		title := "errors for eight hours, no dead-letter queue, " + platform
		inCase(t, title, harnessConfig{noDeadLetterQueue: true, visibility: 300, heavy: true}, func(w *harness) {
			w.providerErr = func(job) error {
				if w.now() < lasts {
					return workertest.ErrUnclassified
				}
				return nil
			}
			cfg := w.plainJob()
			w.add(jobs, payment, "mail")
			switch platform {
			case "worker":
				w.start(1, cfg)
			case "Lambda":
				w.invokeUntilEmpty(cfg, lasts+time.Hour)
			default:
				w.startPlainLoop(16, w.callProvider)
			}
			last := w.paidAt("mail", jobs, lasts+time.Hour)
			w.atMost("minutes to drain the backlog", (last - lasts).Minutes(), 12)
		})
	}
}

func TestLookupRecoversAfterProviderSearchOutage(t *testing.T) {
	t.Parallel()
	const title = "503s, resets and timeouts for four hours, Kafka, `Lookup` is down too"
	inCase(t, title, harnessConfig{kafka: true, heavy: true}, func(w *harness) {
		bank := w.bankDownUntil(4 * time.Hour)
		p := w.start(1, consumer.Config{
			Handler: consumer.Call(bank.refund), Recovery: reconcile.Lookup(2*time.Minute, bank.search),
		})
		bank.sendRefunds()
		for w.completed()+w.deadLetters() < refunds && w.now() < bank.end+3*time.Hour {
			time.Sleep(time.Minute)
		}
		w.note("minutes to drain the backlog", (w.now() - bank.end).Minutes())
		p.shutDown()
		w.atMost("dead letters out of 20", float64(w.deadLetters()), 0)
		paidOnce := 0
		for _, n := range bank.payments {
			if n == 1 {
				paidOnce++
			}
		}
		w.atLeast("refunds paid exactly once", float64(paidOnce), refunds)
	})
}

// completed counts the completed jobs by reading their records, because a lookup can complete a job without running its
// handler.
func (h *harness) completed() (n int) {
	for i := range h.added {
		key := store.Key{Operation: operation, ID: strconv.Itoa(i)}
		if must(h.records.Load(h.ctx, key)).State == store.StateCompleted {
			n++
		}
	}
	return n
}

// A healthy message arrives every minute while the poison messages go through their first four deliveries.
func TestPoisonMessageFloodDoesNotBlockHealthyWork(t *testing.T) {
	t.Parallel()
	const title, healthy = "healthy work among 5,000 poison messages, 5 receives", 15
	longestWait := func(w *harness) time.Duration {
		for range healthy {
			time.Sleep(time.Minute)
			w.add(1, payment, "healthy")
		}
		return w.longestWaitOf("healthy", healthy)
	}
	s := ordinaryQueue(5)
	s.heavy = true
	inCase(t, title, s, func(w *harness) {
		w.failKind("poison")
		w.add(5000, payment, "poison")
		w.start(1, consumer.Config{})
		w.atMost("longest wait in seconds", longestWait(w).Seconds(), 120)
	})
	inCase(t, title+", plain loop", s, func(w *harness) {
		w.failKind("poison")
		w.add(5000, payment, "poison")
		w.startPlainLoop(16, w.callProvider)
		w.note("longest wait in seconds", longestWait(w).Seconds())
	})
}

// failKind makes every provider call for the given kind of job fail with an unclassified error.
func (h *harness) failKind(kind string) {
	h.providerErr = func(j job) error {
		if j.Kind == kind {
			return workertest.ErrUnclassified
		}
		return nil
	}
	h.slowOutage(payment)
}

// Deploying every 20 s interrupts messages at every stage of their final delivery: while they are running, while they
// are waiting for a handler, and as they arrive in a worker's last poll.
func TestDeadLettersHaveAReasonDespiteDeploys(t *testing.T) {
	t.Parallel()
	const n, lasts = 200, 10 * time.Minute
	title := fmt.Sprintf("503s, resets and timeouts with 30 deploys, %d messages, 3 receives", n)
	s := ordinaryQueue(3)
	s.heavy = true
	inCase(t, title, s, func(w *harness) {
		cfg := consumer.Config{Handler: consumer.Call(w.bankDownUntil(never).refund)}
		w.running.Go(func() { w.feed(arrivals(n, n/lasts.Seconds(), about(payment))) })
		p := w.start(1, cfg)
		for w.now() < lasts {
			time.Sleep(20 * time.Second)
			p.stop()
			p = w.start(1, cfg)
		}
		w.until(func() bool { return w.deadLetters() == n })
		w.atMost("dead letters without a key or a reason", float64(w.unlabeledDeadLetters()), 0)
	})
	inCase(t, title+", plain loop", s, func(w *harness) {
		w.startPlainLoop(16, w.bankDownUntil(never).refund)
		w.feed(arrivals(n, n/lasts.Seconds(), about(payment)))
		w.awaitEmptyQueue()
		w.note("dead letters without a key or a reason", float64(w.unlabeledDeadLetters()))
	})
}

func (h *harness) unlabeledDeadLetters() (n int) {
	for _, m := range h.server.Messages(h.dead) {
		if m.Attributes[deadletter.AttributeReason] == "" || m.Attributes[deadletter.AttributeIdentity] == "" {
			n++
		}
	}
	return n
}
