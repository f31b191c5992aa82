package doctest_test

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/adapters/memqueue"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store/memstore"
)

// This file tests the examples in docs/steps.md that run steps in a loop.

type Order struct{ Lines []Line }

type Line struct {
	Order   string    `json:"order"`
	ID      string    `json:"id"`
	Created time.Time `json:"created"` // when the order was placed
	Cents   int64     `json:"cents"`
}

func orderOf(ids ...string) (order Order) {
	for _, id := range ids {
		order.Lines = append(order.Lines, Line{Order: "order-17", ID: id, Created: time.Now()})
	}
	return order
}

// lineItemBank is a fake bank that records the order lines it pays. It rejects the first request for the line whose ID
// matches the busy field.
type lineItemBank struct {
	keyLog

	paid []string
	busy string
}

func (s *lineItemBank) Pay(_ context.Context, key string, line Line) (string, error) {
	if line.ID == s.busy {
		s.busy = ""
		return "", dedupe.NotCommitted(errors.New("busy"))
	}
	s.paid = append(s.paid, line.ID)
	return s.execute(key)
}

// UnpaidLines is a query whose result changes between attempts.
func (s *lineItemBank) UnpaidLines(order Order) []Line {
	return slices.DeleteFunc(slices.Clone(order.Lines), func(l Line) bool { return slices.Contains(s.paid, l.ID) })
}

// orderWorker configures a worker that pays the order lines returned by linesOf.
func orderWorker(bank *lineItemBank, linesOf func(Order) []Line) consumer.Config {
	cfg := consumer.Config{Operation: "pay-order"}
	cfg.Handler = consumer.JSON(func(ctx context.Context, op *dedupe.Operation, order Order) (string, error) {
		order.Lines = linesOf(order)
		for _, line := range order.Lines {
			pay := func(ctx context.Context, downstreamKey string) (string, error) {
				return bank.Pay(ctx, downstreamKey, line)
			}
			if _, err := dedupe.Step(ctx, op, "pay/"+line.ID, pay); err != nil {
				return "", err
			}
		}
		return "paid", nil
	})
	cfg.Recovery = reconcile.Lookup(maxLatency, reconcile.Step("pay", bank.Find))
	return cfg
}

func allLines(order Order) []Line { return order.Lines }

// This test runs a real worker, because consumertest would report the expected rejection as a test failure.
func TestStepLoopRejectsListThatChangesBetweenAttempts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		bank, q := &lineItemBank{busy: "bob"}, memqueue.New(memqueue.Config{})
		q.Send(memqueue.Message{
			Attributes: map[string]string{"Idempotency-Key": "order-17"},
			Body:       []byte(`{"lines": [{"id": "ann"}, {"id": "bob"}]}`),
		})
		cfg := orderWorker(bank, bank.UnpaidLines)
		cfg.Source = q.Source()
		cfg.Store = memstore.New()
		cfg.MaxAttempts = 10
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		if err := consumer.Run(ctx, cfg); err != nil {
			t.Fatal(err)
		}
		if dead := len(q.DeadLetters()); dead != 1 || !slices.Equal(bank.paid, []string{"ann"}) {
			t.Errorf("got %d dead letters after paying %v, want 1 after paying only ann", dead, bank.paid)
		}
	})
}

func TestStepLoopOverMessageLinesPaysEachLineOnce(t *testing.T) {
	t.Parallel()
	want := []string{"ann", "bob", "cy"}
	consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
		bank := &lineItemBank{busy: "bob"}
		end := w.Run(orderWorker(bank, allLines), consumertest.Message("order-17", orderOf(want...)))
		if end != consumertest.Completed || !slices.Equal(bank.paid, want) {
			t.Errorf("got %s after paying %v, want completed and %v", end, bank.paid, want)
		}
	})
}

func splitWorker(sendLine func(context.Context, Line) error) consumer.Config {
	cfg := consumer.Config{Operation: "split-order"}
	cfg.Handler = consumer.Job(func(ctx context.Context, order Order) error {
		for _, line := range order.Lines {
			if err := sendLine(ctx, line); err != nil { // In production, this would call an SQS or Kafka client.
				return err
			}
		}
		return nil
	})
	cfg.Recovery = dedupe.AtLeastOnce() // A line that is sent twice is still paid once.
	return cfg
}

func lineWorker(bank *lineItemBank) consumer.Config {
	cfg := consumer.Config{Operation: "pay-line"}
	cfg.Key = consumer.KeyField("/order", "/id")
	cfg.CreatedAt = consumer.CreatedAtField("/created")
	cfg.Handler = consumer.Call(bank.Pay)
	cfg.Recovery = reconcile.Lookup(maxLatency, bank.Find)
	return cfg
}

func TestLongOrderThatIsSplitTwicePaysEachLineOnce(t *testing.T) {
	t.Parallel()
	var want []string
	for i := range 40 {
		want = append(want, "line-"+strconv.Itoa(i))
	}
	var sent []queue.Message
	sendLine := func(_ context.Context, line Line) error {
		sent = append(sent, consumertest.Message("", line))
		if len(sent) == 35 {
			return errors.New("timeout")
		}
		return nil
	}
	bank, w := &lineItemBank{}, consumertest.New(t)
	w.Run(splitWorker(sendLine), consumertest.Message("order-17", orderOf(want...)))
	end := w.Run(lineWorker(bank), sent...)
	if end != consumertest.Completed || len(sent) != 75 || !slices.Equal(bank.paid, want) {
		t.Errorf("got %s after %d messages and paying %v, want completed, 75 and %v", end, len(sent), bank.paid, want)
	}
}
