//go:build long && !race

package flow_test

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

// On-demand prices in us-east-1, in dollars per million SQS requests and per million DynamoDB write units.
const sqsPrice, writePrice = 0.40, 0.625

// bill returns the cost in dollars per million jobs, extrapolated from the n jobs that ran.
func (h *harness) bill(n int) float64 {
	calls := 0
	for _, name := range []string{"ReceiveMessage", "DeleteMessageBatch", "ChangeMessageVisibilityBatch"} {
		calls += h.server.CallCount(name)
	}
	return (float64(calls)*sqsPrice + h.server.Usage("records").Write*writePrice) / float64(n)
}

func TestCostMatchesPlainLoopWithBatchedDeletes(t *testing.T) {
	t.Parallel()
	jobs := arrivals(600, 20, about(100*time.Millisecond))
	var loop float64
	withHarness(t, harnessConfig{}, func(w *harness) {
		done := make(chan *string, len(jobs))
		w.running.Go(func() { w.receiveByHand(done) })
		w.running.Go(func() { w.deleteByHand(done) })
		w.feed(jobs)
		w.await(len(jobs))
		loop = w.bill(len(jobs)) + 2*writePrice // To deduplicate, the loop would also need two writes per job.
	})
	withHarness(t, harnessConfig{}, func(w *harness) {
		w.start(1, consumer.Config{Workers: 64})
		time.Sleep(time.Second)
		w.feed(jobs)
		w.await(len(jobs))
		w.atMost("cost at 20 messages/s, relative to a loop that batches deletes", w.bill(len(jobs))/loop, 1.02)
	})
}

func TestCallWithLookupRecoveryCostsTwoWrites(t *testing.T) {
	t.Parallel()
	const jobs = 100
	nothing := func(context.Context, reconcile.Query) (string, bool, error) { return "", false, nil }
	withHarness(t, harnessConfig{}, func(w *harness) {
		records := &countingStore{Store: memstore.New()}
		w.records = records
		w.start(1, consumer.Config{Recovery: reconcile.Lookup(time.Minute, nothing)})
		w.add(jobs, time.Millisecond, "")
		w.await(jobs)
		writes := float64(records.writes.Load()) / jobs
		w.atMost("writes per Call with Lookup recovery", writes, 2)
		if writes < 2 {
			t.Errorf("counted %v writes, but a job needs a claim and a completion", writes)
		}
	})
}

// A countingStore counts the writes made for jobs. It ignores the reconciler's checkpoints, which are written even when
// there are no jobs.
type countingStore struct {
	*memstore.Store

	writes atomic.Int64
}

func (s *countingStore) CompareAndSwap(
	ctx context.Context, key store.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	if key.Operation == operation && !strings.HasPrefix(key.ID, engine.CheckpointFingerprint) {
		s.writes.Add(1)
	}
	return s.Store.CompareAndSwap(ctx, key, expect, next)
}

func (h *harness) receiveByHand(done chan<- *string) {
	in := &awssqs.ReceiveMessageInput{QueueUrl: &h.url, MaxNumberOfMessages: 10, WaitTimeSeconds: 20}
	for {
		out, err := h.queues.ReceiveMessage(h.ctx, in)
		if err != nil {
			return
		}
		for _, m := range out.Messages {
			h.running.Go(func() {
				var j job
				if json.Unmarshal([]byte(*m.Body), &j) == nil && h.work(h.ctx, j) == nil {
					done <- m.ReceiptHandle
				}
			})
		}
	}
}

// deleteByHand deletes messages in batches of ten, waiting up to a second for a batch to fill.
func (h *harness) deleteByHand(done <-chan *string) {
	var batch []types.DeleteMessageBatchRequestEntry
	var due <-chan time.Time
	for {
		select {
		case <-h.ctx.Done():
			return
		case handle := <-done:
			batch = append(batch,
				types.DeleteMessageBatchRequestEntry{Id: new(strconv.Itoa(len(batch))), ReceiptHandle: handle})
			if len(batch) == 1 {
				due = time.After(time.Second)
			}
			if len(batch) < 10 {
				continue
			}
		case <-due:
		}
		in := &awssqs.DeleteMessageBatchInput{QueueUrl: &h.url, Entries: batch}
		h.running.Go(func() { _, _ = h.queues.DeleteMessageBatch(h.ctx, in) })
		batch, due = nil, nil
	}
}

// limitTable throttles the table to a combined total of perSecond reads and writes per second.
func (h *harness) limitTable(perSecond float64) {
	tokens, last := perSecond, time.Now()
	h.inject(awstest.Throttle(""), func(c awstest.Call) bool {
		if !slices.Contains([]string{"PutItem", "GetItem", "Query", "Scan"}, c.Operation) {
			return false
		}
		tokens = min(tokens+perSecond*time.Since(last).Seconds(), perSecond)
		last = time.Now()
		if tokens < 1 {
			return true
		}
		tokens--
		return false
	})
}

// Fifty processes share a table that is limited to four calls per second. Each job needs two calls.
func TestIdleWorkersDoNotExhaustSmallTableCapacity(t *testing.T) {
	t.Parallel()
	const processes, jobs, perSecond = 50, 30, 4
	const fleets, rounds = 4, 5 // Average several fleets, because random backoff makes each result vary by 20%.
	nothing := func(context.Context, reconcile.Query) (string, bool, error) { return "", false, nil }
	var idleCalls float64
	var took time.Duration
	for fleet := range fleets {
		withHarness(t, harnessConfig{}, func(w *harness) {
			w.start(processes, consumer.Config{Recovery: reconcile.Lookup(time.Minute, nothing)})
			time.Sleep(4 * time.Minute)
			w.server.ResetCalls()
			const idle = 6 * time.Minute
			time.Sleep(idle)
			calls := slices.DeleteFunc(w.server.Calls(), func(c awstest.Call) bool { return c.Service != "dynamodb" })
			idleCalls = max(idleCalls, float64(len(calls))/idle.Seconds())
			w.limitTable(perSecond)
			began := time.Now()
			for round := range rounds {
				w.add(jobs, time.Millisecond, "")
				w.until(func() bool { return len(w.runs) == (round+1)*jobs && w.left() == 0 })
			}
			took += time.Since(began)
			w.await(rounds * jobs)
			if fleet < fleets-1 {
				return
			}
			w.atMost(fmt.Sprintf("throttled table: calls per second by %d idle processes", processes), idleCalls, 1.5)
			title := fmt.Sprintf("throttled table: time for %d jobs in %d processes", jobs, processes)
			w.atMost(title+", relative to ideal", took.Seconds()/(fleets*rounds*2.0*jobs/perSecond), 2.3)
		})
	}
}

// docs/workers.md recommends one of these settings.
func TestShorterLeaseSpeedsUpTakeoverAtHigherCost(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name                      string
		lease                     time.Duration
		visibility                int
		takeover, dollars, outage float64
	}{
		{"takeover, defaults: ", 0, 0, 70, 18, 34},
		{"takeover, visibility 30 s: ", 0, 30, 70, 24, 34},
		{"takeover, lease 24 s and visibility 30 s: ", 24 * time.Second, 30, 31, 39, 13},
		{"takeover, lease 15 s and visibility 20 s: ", 15 * time.Second, 20, 21, 60, 8},
	} {
		s := harnessConfig{visibility: c.visibility}
		cfg := consumer.Config{Workers: 100, Dedupe: dedupe.Config{Lease: c.lease}}
		var longest time.Duration
		for _, age := range []int{1, 21, 27, 34, 41, 61, 101} {
			withHarness(t, s, func(w *harness) {
				if longest = max(longest, w.takeover(cfg, time.Duration(age)*time.Second)); age == 101 {
					w.atMost(c.name+"seconds after a kill", longest.Seconds(), c.takeover)
				}
			})
		}
		var dollars float64
		var took time.Duration
		withHarness(t, s, func(w *harness) {
			w.start(1, cfg)
			w.send(job{Work: 302 * time.Second})
			w.await(1)
			idlePolls := float64(w.server.CallCount("ReceiveMessage")-1) * sqsPrice
			dollars, took = w.bill(1)-idlePolls, w.now()
		})
		// The reconciler writes checkpoints even when idle, so subtract those writes from the cost of a job.
		withHarness(t, s, func(w *harness) {
			w.start(1, cfg)
			time.Sleep(took - w.now())
			idleWrites := w.server.Usage("records").Write
			w.note(c.name+"write units per minute of an idle worker", idleWrites/took.Minutes())
			w.atMost(c.name+"dollars per million five-minute jobs", dollars-idleWrites*writePrice, c.dollars)
		})
		withHarness(t, s, func(w *harness) {
			w.atLeast(c.name+"seconds of store outage that handlers tolerate",
				w.toleratedOutage(cfg).Seconds(), c.outage)
		})
	}
}

// A shorter lease also shortens the delay between deliveries of a message whose outcome is unknown.
func TestShorterLeaseUsesUpReceivesSooner(t *testing.T) {
	t.Parallel()
	inCase(t, "takeover, lease 24 s", harnessConfig{}, func(w *harness) {
		w.providerErr = func(job) error { return context.DeadlineExceeded }
		w.start(1, consumer.Config{Recovery: dedupe.AtMostOnce(), Dedupe: dedupe.Config{Lease: 24 * time.Second}})
		w.send(job{})
		for w.deadLetters() == 0 && w.now() < 25*time.Hour {
			time.Sleep(time.Minute)
		}
		w.atLeast("hours that a message waits for an operator before it is dead-lettered", w.now().Hours(), 12)
	})
}

// takeover kills a process whose handler has run for age, and returns how long it takes another to start the job.
func (h *harness) takeover(cfg consumer.Config, age time.Duration) time.Duration {
	victim := h.start(1, cfg)
	h.send(job{Work: 2 * time.Minute})
	time.Sleep(age)
	victim.kill()
	killed := time.Now()
	h.start(1, cfg)
	h.until(func() bool { return len(h.starts) == 2 })
	return h.starts[1].Sub(killed)
}

// toleratedOutage starts handlers at staggered times, disconnects the store, and returns how long it takes for the
// first handler to be interrupted.
func (h *harness) toleratedOutage(cfg consumer.Config) time.Duration {
	p := h.start(1, cfg)
	for i := range 80 {
		h.send(job{N: i, Work: time.Hour})
		time.Sleep(500 * time.Millisecond)
	}
	p.store.cut()
	began := time.Now()
	h.until(func() bool { return !h.interrupted.IsZero() })
	return h.interrupted.Sub(began)
}
