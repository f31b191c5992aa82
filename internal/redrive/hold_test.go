package redrive_test

import (
	"context"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
	"github.com/claimonce/claimonce/internal/redrive"
	"github.com/claimonce/claimonce/internal/std/backoff"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

const holdTime = 15 * time.Minute

// A distantDLQ is a dead-letter queue whose calls take time. Its Close releases nothing, so that tests see only what
// the batch itself has released.
type distantDLQ struct {
	waiting     []*queue.Message
	receiveTime time.Duration
	latency     func(*queue.Message) time.Duration // how long an extension or a nack takes

	mu       sync.Mutex
	nackErr  error
	extended int
	released []string
}

// newDistantDLQ returns a queue with n dead letters of jobs, whose ids and keys are "0", "1" and so on.
func newDistantDLQ(n int) *distantDLQ {
	q := &distantDLQ{latency: func(*queue.Message) time.Duration { return 6 * time.Second }}
	for i := range n {
		id := strconv.Itoa(i)
		q.waiting = append(q.waiting, &queue.Message{
			ID: id, DeadLetterReason: deadletter.Exhausted, Identity: dlqmeta.IdentityOf(job(id), "").String(),
		})
	}
	return q
}

func (*distantDLQ) Describe() queue.Capabilities {
	return queue.Capabilities{VisibilityTimeout: holdTime}
}

func (*distantDLQ) Close(context.Context) error { return nil }

func (q *distantDLQ) Receive(ctx context.Context, limit int) ([]*queue.Message, error) {
	if len(q.waiting) == 0 || !backoff.Sleep(ctx, q.receiveTime) {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	messages := q.waiting[:min(limit, len(q.waiting))]
	q.waiting = q.waiting[len(messages):]
	return messages, nil
}

func (q *distantDLQ) Extend(_ context.Context, m *queue.Message) error {
	time.Sleep(q.latency(m))
	q.mu.Lock()
	defer q.mu.Unlock()
	q.extended++
	return nil
}

func (q *distantDLQ) Settle(ctx context.Context, m *queue.Message, _ queue.Settlement) (bool, error) {
	if !backoff.Sleep(ctx, q.latency(m)) {
		return false, ctx.Err()
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.nackErr == nil {
		q.released = append(q.released, m.ID)
	}
	return false, q.nackErr
}

func (q *distantDLQ) redriver() redrive.Redriver {
	return redrive.Redriver{DeadLetters: q, HoldTime: holdTime}
}

// selectJobs returns a filter for the jobs with these keys, or for all jobs.
func selectJobs(keys ...string) redrive.Filter {
	routing := redrive.OperationRouting{Operations: []string{"job"}}
	return redrive.Filter{Routing: routing, Keys: keys, Limit: 1000}
}

func TestEveryDeadLetterIsReleasedWheneverThePollIsCanceled(t *testing.T) {
	// The poll receives for 40 s, idles for 5 s, and then releases the unmatched messages for 24 s.
	for _, cancelAfter := range []time.Duration{42 * time.Second, 53 * time.Second, time.Hour} {
		for _, filter := range []redrive.Filter{selectJobs(), selectJobs("other")} {
			withFixture(t, func(t *testing.T, b fixture) {
				q := newDistantDLQ(400)
				q.receiveTime = time.Second
				ctx, cancel := context.WithCancel(t.Context())
				defer time.AfterFunc(cancelAfter, cancel).Stop()
				if batch, err := b.deadLetters().ReceiveDeadLetters(ctx, q.redriver(), filter); err == nil {
					basetest.Must(t, batch.Close(ctx))
				}
				basetest.WantEqual(t, "released", len(q.released), 400)
			})
		}
	}
}

func TestOnlyCloseGivesUpOnASlowRelease(t *testing.T) {
	withFixture(t, func(t *testing.T, b fixture) {
		q := newDistantDLQ(300)
		q.latency = func(*queue.Message) time.Duration { return 25 * time.Second }
		for _, m := range q.waiting[:150] {
			m.DeadLetterReason = deadletter.Permanent
		}
		filter := selectJobs()
		filter.Reasons = []string{deadletter.Permanent}
		batch := must(b.deadLetters().ReceiveDeadLetters(t.Context(), q.redriver(), filter))
		basetest.WantEqual(t, "released by the poll", len(q.released), 150)
		start := time.Now()
		basetest.Must(t, batch.Close(t.Context()))
		basetest.WantEqual(t, "time to give up", time.Since(start), 10*time.Second)
	})
}

func TestCloseRetriesTheReleasesThatFailedDuringThePoll(t *testing.T) {
	withFixture(t, func(t *testing.T, b fixture) {
		q := newDistantDLQ(150)
		q.nackErr = errDown
		batch := must(b.deadLetters().ReceiveDeadLetters(t.Context(), q.redriver(), selectJobs("0")))
		q.nackErr = nil
		basetest.Must(t, batch.Close(t.Context()))
		basetest.WantEqual(t, "released", len(q.released), 150)
	})
}

func TestFIFOGroupIsReleasedInOrder(t *testing.T) {
	withFixture(t, func(t *testing.T, b fixture) {
		q := newDistantDLQ(3)
		q.latency = func(m *queue.Message) time.Duration { return time.Duration('9'-m.ID[0]) * time.Second }
		for _, m := range q.waiting {
			m.Group = "group"
		}
		must(b.deadLetters().ReceiveDeadLetters(t.Context(), q.redriver(), selectJobs("other")))
		basetest.WantEqual(t, "released", strings.Join(q.released, " "), "0 1 2")
	})
}

func TestLongPollExtendsItsMessagesAndThenContinues(t *testing.T) {
	withFixture(t, func(t *testing.T, b fixture) {
		q, filter := newDistantDLQ(100), selectJobs("0")
		q.receiveTime = time.Minute
		filter.IdleTimeout = 2 * time.Minute
		q.latency = func(*queue.Message) time.Duration { return 3 * time.Minute }
		batch := must(b.deadLetters().ReceiveDeadLetters(t.Context(), q.redriver(), filter))
		basetest.WantEqual(t, "extended after half of the hold time", q.extended, 80)
		basetest.WantEqual(t, "received", batch.Received(), 100)
	})
}
