package consumer_test

import (
	"context"
	"log/slog"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
)

// A laggingBank ignores idempotency keys. Until it recovers, every call pays but fails. Its search shows nothing for
// five more minutes.
type laggingBank struct {
	downAt, upAt time.Time

	mu       sync.Mutex
	payments map[string]int // by downstream key
}

func (b *laggingBank) pay(_ context.Context, key string, _ payment) (string, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.payments[key]++; time.Now().After(b.downAt) && time.Now().Before(b.upAt) {
		return "", errPlain
	}
	return "id", nil
}

func (b *laggingBank) find(_ context.Context, q reconcile.Query) (string, bool, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return "id", b.payments[q.DownstreamKey] > 0 && time.Since(b.upAt) > 5*time.Minute, nil
}

func TestOutageWithALaggingSearchPaysEachRefundOnce(t *testing.T) {
	t.Parallel()
	const refunds, interval = 240, 5 * time.Second
	for name, c := range map[string]struct {
		outage      time.Duration
		maxReceives int
		alerts      bool
	}{
		"a blip":                 {time.Minute, 100, false},
		"ten minutes":            {10 * time.Minute, 100, true},
		"the last receive waits": {time.Minute, 2, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withDeployEnv(t, func(t *testing.T, s *deployEnv) {
				source := workertest.NewQueue(time.Minute)
				source.Shared, source.MaxReceives = true, c.maxReceives
				downAt, log := time.Now().Add(time.Minute), &logBuffer{}
				bank := &laggingBank{downAt: downAt, upAt: downAt.Add(c.outage), payments: map[string]int{}}
				_, stop := s.start(consumer.Config{
					Handler: consumer.Call(bank.pay), Source: source,
					// Without a MaxSearchLag, only the hold after a burst prevents a second payment.
					Recovery: reconcile.Lookup(2*time.Minute, bank.find).WithMaxSearchLag(0),
					Logger:   slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelError})),
				})
				for i := range refunds {
					source.Send(workertest.NewMessage(strconv.Itoa(i), `{}`))
					elapse(interval)
				}
				elapse(5 * time.Minute)
				stop()

				paid := 0
				for _, n := range bank.payments {
					paid += n
				}
				basetest.WantEqual(t, "refunds paid", len(bank.payments), refunds)
				basetest.WantEqual(t, "payments", paid, refunds)
				basetest.WantEqual(t, "messages in the queue", source.UnsettledCount(), 0)
				basetest.WantEqual(t, "dead letters", len(source.DeadLetters()), 0)
				basetest.WantEqual(t, "an alert", log.String() != "", c.alerts)
				wantLines(t, log, "ClaimonceNeedsAttention", 0)
			})
		})
	}
}
