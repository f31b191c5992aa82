package consumer_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
)

// slowMails queues n emails that each take the given time to send, and sets the mail route's concurrency limit to
// workers.
func (s *routeEnv) slowMails(n, workers int, takes time.Duration) {
	s.Queue.Visibility, s.cfg.Routes[mailRoute].Workers = time.Hour, workers
	s.onRun = func(ctx context.Context, _ string) error { return wait(ctx, takes) }
	for i := range n {
		s.enqueue("mail", fmt.Sprint(i))
	}
}

func (s *routeEnv) wantWithinTheReceiveLimit() {
	s.T.Helper()
	if most := s.maxReceives(); most > s.limit {
		s.T.Errorf("a message was received %d times, so SQS would have dead-lettered it", most)
	}
}

// handleBatch calls HandleBatch with up to n messages and a one-minute timeout.
func (s *routeEnv) handleBatch(n int) {
	s.T.Helper()
	c, err := consumer.New(s.cfg)
	if err != nil {
		s.T.Fatal(err)
	}
	batch, _ := s.Queue.Receive(s.T.Context(), n)
	ctx, cancel := context.WithTimeout(s.T.Context(), time.Minute)
	defer cancel()
	if _, err := c.HandleBatch(ctx, batch); err != nil {
		s.T.Fatal(err)
	}
}

func TestRouteRespectsConcurrencyLimit(t *testing.T) {
	withRouteEnv(t, func(_ *testing.T, s *routeEnv) {
		s.limit, s.cfg.Routes[refundRoute].Workers = 5, 2
		s.onRun = func(ctx context.Context, operation string) error {
			if operation == "refund" {
				return wait(ctx, 10*time.Second)
			}
			return nil
		}
		for i := range 100 {
			s.enqueue("refund", fmt.Sprint(i))
		}
		s.enqueue("mail", "k")
		defer s.start(s.cfg).Stop()
		elapse(5 * time.Second)
		s.want(0, 1)
		elapse(time.Minute)
		s.want(12, 1)
		elapse(8 * time.Minute)
		s.want(100, 1)
	})
}

func TestLimitedRouteBacklogSurvivesRestarts(t *testing.T) {
	withRouteEnv(t, func(_ *testing.T, s *routeEnv) {
		s.limit = 5
		s.slowMails(200, 2, 20*time.Second)
		for range 6 {
			s.runWorker(s.cfg, 7*time.Minute)
		}
		s.wantWithinTheReceiveLimit()
	})
}

func TestLimitedRouteBacklogSpreadsToNewWorkers(t *testing.T) {
	for _, limit := range []int{5, 100} {
		withRouteEnv(t, func(t *testing.T, s *routeEnv) {
			s.limit = limit
			s.slowMails(200, 2, 50*time.Second)
			defer s.start(s.cfg).Stop()
			elapse(10 * time.Minute)
			before := s.count("mail")
			for range 4 {
				defer s.start(s.cfg).Stop()
			}
			elapse(10 * time.Minute)
			if got := s.count("mail") - before; got < 48 {
				t.Errorf("limit %d: five workers sent %d emails, want at least 48 (one worker sends 24)", limit, got)
			}
		})
	}
}

func TestLivenessFailsWhenHungHandlersFillRouteSlots(t *testing.T) {
	withRouteEnv(t, func(t *testing.T, s *routeEnv) {
		s.slowMails(3, 2, 0)
		s.cfg.Routes[mailRoute].Timeout = time.Minute
		returns := make(chan struct{})
		s.onRun = func(context.Context, string) error {
			<-returns
			return nil
		}
		w := s.start(s.cfg)
		defer w.Stop()
		elapse(5 * time.Minute)
		early := w.Health().Live()
		elapse(2 * time.Minute)
		late := w.Health().Live()
		close(returns)
		elapse(time.Second)
		if !early || late || !w.Health().Live() {
			t.Errorf("Live() = %t after 5m, %t after 7m, %t after the handlers returned; want true, false, true",
				early, late, w.Health().Live())
		}
	})
}

// Each batch has time to send only one email, so the remaining messages must be redelivered in groups small enough to
// finish.
func TestBatchRedeliveriesAreStaggeredToFitRouteLimit(t *testing.T) {
	withRouteEnv(t, func(_ *testing.T, s *routeEnv) {
		s.limit = 5
		s.slowMails(10, 1, 35*time.Second)
		for s.Queue.UnsettledCount() > 0 {
			s.handleBatch(10)
		}
		s.wantWithinTheReceiveLimit()
	})
}

func TestSlowRouteDoesNotRequeueFastJobsInSameBatch(t *testing.T) {
	withRouteEnv(t, func(_ *testing.T, s *routeEnv) {
		s.cfg.Workers = 2
		s.enqueue("refund", "k")
		s.slowMails(22, 0, 0)
		s.onRun = func(ctx context.Context, operation string) error {
			return wait(ctx, map[string]time.Duration{"refund": 28 * time.Second, "mail": 2 * time.Second}[operation])
		}
		s.handleBatch(100)
		s.want(1, 22)
	})
}
