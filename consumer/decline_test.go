package consumer_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

// catchingConfig returns the configuration of a worker that catches declines, and counts them in caught.
func catchingConfig(log *logBuffer, caught *atomic.Int64, reply func(*dedupe.Operation) error) consumer.Config {
	var paid sync.Map
	find := func(_ context.Context, q reconcile.Query) (string, bool, error) {
		_, found := paid.Load(q.DownstreamKey)
		return "id", found, nil
	}
	return consumer.Config{
		Recovery: reconcile.Lookup(2*time.Minute, reconcile.Step("pay", find)),
		Logger:   slog.New(slog.NewTextHandler(log, nil)),
		Handler: consumer.JSON(func(ctx context.Context, op *dedupe.Operation, _ payment) (string, error) {
			id, err := dedupe.Step(ctx, op, "pay", func(_ context.Context, key string) (string, error) {
				err := reply(op)
				if err == nil {
					paid.Store(key, true)
				}
				return "id", err
			})
			if errors.Is(err, dedupe.ErrDeclined) {
				caught.Add(1)
				return "", nil
			}
			return id, err
		}),
	}
}

func TestTwentyCaughtDeclinesInARowAlert(t *testing.T) {
	t.Parallel()
	declines := func(n int) string { return strings.Repeat("d", n) }
	for script, want := range map[string]int{declines(19): 0, declines(20): 1, declines(19) + "p" + declines(19): 0} {
		withDeployEnv(t, func(t *testing.T, s *deployEnv) {
			log := &logBuffer{}
			_, stop := s.start(catchingConfig(log, new(atomic.Int64), func(op *dedupe.Operation) error {
				if op.Key().ID[0] == 'p' {
					return nil
				}
				return dedupe.Permanent(errPlain)
			}))
			defer stop()
			for i, c := range script {
				sendTo(s.queue, fmt.Sprint(string(c), i), `{}`)
				elapse(time.Second)
			}
			wantLines(t, log, "every operation is being declined.*alert=ClaimonceOperationsFailing", want)
		})
	}
}

// After an outage, the confirmed declines are the last operations to finish, so they all come in a row.
func TestDeclinesAfterAnOutageNeedNoOperatorAndDoNotAlert(t *testing.T) {
	t.Parallel()
	withDeployEnv(t, func(t *testing.T, s *deployEnv) {
		const payments = 40
		var calls, caught atomic.Int64
		log := &logBuffer{}
		for i := range payments {
			sendTo(s.queue, fmt.Sprint([]string{"declined-", "paid-"}[i%2], i), `{}`)
		}
		_, stop := s.start(catchingConfig(log, &caught, func(op *dedupe.Operation) error {
			switch calls.Add(1); {
			case op.Attempt() == 1:
				return context.DeadlineExceeded
			case op.Key().ID[0] == 'p':
				return nil
			}
			return dedupe.Permanent(errPlain)
		}))
		defer stop()
		for deadline := time.Now().Add(8 * time.Hour); s.queue.Len() > 0 && time.Now().Before(deadline); {
			elapse(10 * time.Minute)
		}
		basetest.WantEqual(t, "caught declines", caught.Load(), payments/2)
		basetest.WantEqual(t, "calls", calls.Load(), 2*payments)
		basetest.WantEqual(t, "dead letters", len(s.queue.DeadLetters()), 0)
		wantLines(t, log, "alert=", 0)
	})
}

// declineRetries makes the bank decline every retry, and returns the number of declines that the handler has caught.
func (e *searchLagEnv) declineRetries() *atomic.Int64 {
	caught := new(atomic.Int64)
	e.cfg = catchingConfig(&e.log, caught, func(*dedupe.Operation) error {
		if e.calls.Add(1) == 1 {
			return errPlain
		}
		return dedupe.Permanent(errPlain)
	})
	e.cfg.Source = e.source
	return caught
}

func TestDeclineOnTheLastReceiveWaitsInTheWorker(t *testing.T) {
	t.Parallel()
	withSearchLag(t, 3, func(e *searchLagEnv) {
		caught := e.declineRetries()
		e.send(1, "")
		e.runFor(135 * time.Minute)
		e.want(2, 0, 0)
		basetest.WantEqual(t, "caught declines", caught.Load(), 1)
	})
}

func TestBatchWaitsForTheLookupThatConfirmsADecline(t *testing.T) {
	t.Parallel()
	withSearchLag(t, 5, func(e *searchLagEnv) {
		caught := e.declineRetries()
		e.cfg.Operation, e.cfg.Store = refundKey.Operation, e.records
		c, err := consumer.New(e.cfg)
		basetest.Must(t, err)
		e.send(1, "")
		for range 140 {
			messages, _, _ := e.source.TakeVisible(1)
			_, err := c.HandleBatch(e.t.Context(), messages)
			basetest.Must(t, err)
			elapse(time.Minute)
		}
		e.want(2, 0, 0)
		basetest.WantEqual(t, "caught declines", caught.Load(), 1)
	})
}

func TestDeclinedRetryDoesNotBlockItsGroupForASecondHour(t *testing.T) {
	t.Parallel()
	withSearchLag(t, 100, func(e *searchLagEnv) {
		e.declineRetries()
		e.send(1, "g")
		e.runFor(70 * time.Minute)
		e.want(2, 0, 1)
	})
}

func TestDeclinesOfAnOptionalLastStepDoNotAlert(t *testing.T) {
	t.Parallel()
	withDeployEnv(t, func(t *testing.T, s *deployEnv) {
		log := &logBuffer{}
		cfg := consumer.Config{Recovery: dedupe.AtMostOnce(), Logger: slog.New(slog.NewTextHandler(log, nil))}
		cfg.Handler = consumer.JSON(func(ctx context.Context, op *dedupe.Operation, _ payment) (string, error) {
			id, err := dedupe.Step(ctx, op, "pay", func(context.Context, string) (string, error) { return "id", nil })
			if err != nil {
				return "", err
			}
			_, err = dedupe.Step(ctx, op, "bonus", func(context.Context, string) (string, error) {
				return "", dedupe.Permanent(errPlain)
			})
			if errors.Is(err, dedupe.ErrDeclined) {
				return id, nil
			}
			return id, err
		})
		_, stop := s.start(cfg)
		defer stop()
		for i := range 25 {
			sendTo(s.queue, fmt.Sprint("p", i), `{}`)
		}
		elapse(time.Minute)
		wantLines(t, log, "step declined", 25)
		wantLines(t, log, "alert=", 0)
	})
}
