package consumer_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/adapters/memory"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/decision"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
	records "github.com/claimonce/claimonce/store/memory"
)

// A refundDesk is a table, and the settings of the workers that pay its one refund.
type refundDesk struct {
	t        *testing.T
	table    *records.Store
	recovery dedupe.Recovery
}

func underEveryRecovery(t *testing.T, test func(t *testing.T, d refundDesk)) {
	t.Helper()
	for name, recovery := range map[string]dedupe.Recovery{
		"SameKey": dedupe.SameKey(24 * time.Hour), "AtMostOnce": dedupe.AtMostOnce(),
		"AtLeastOnce": dedupe.AtLeastOnce(), "LookUp": reconcile.LookUp(time.Minute, workertest.Finds(false, errPlain)),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { test(t, refundDesk{t, records.New(), recovery}) })
		})
	}
}

// worker has a queue of its own. That holds the refund's message, unless pay is nil.
func (d refundDesk) worker(table store.Store, pay func() error) *consumer.Consumer {
	d.t.Helper()
	q := memory.New(memory.Config{})
	if pay != nil {
		q.Send(memory.Message{Attributes: map[string]string{"Idempotency-Key": "order-17"}, Body: []byte("4200")})
	}
	return d.workerOf(q.Source(), table, pay)
}

func (d refundDesk) workerOf(source queue.Source, table store.Store, pay func() error) *consumer.Consumer {
	d.t.Helper()
	c, err := consumer.New(consumer.Config{
		Operation: "refund", Source: source, Store: table, Recovery: d.recovery,
		Handler: consumer.Call(func(context.Context, string, int) (string, error) { return "re_1", pay() }),
		Ledger:  dedupe.Config{AttemptBound: 2}, Logger: slog.New(slog.DiscardHandler),
		Advanced: consumer.Advanced{Reconciling: reconcile.Config{GiveUp: 2}},
	})
	if err != nil {
		d.t.Fatal(err)
	}
	return c
}

// wantCountedUntilResolved lets a process that has never seen the message count the refund, and then a sweep.
func (d refundDesk) wantCountedUntilResolved(within time.Duration) {
	d.t.Helper()
	want := func(when string, c *consumer.Consumer, people int) {
		d.t.Helper()
		if b := c.Health().Backlog; !b.Fresh() || b.People != people || b.ListedSince.IsZero() != (people == 0) {
			d.t.Errorf("%s: got %+v, want a fresh count of %d for people", when, b, people)
		}
	}
	w := workertest.StartWorker(d.t, d.worker(d.table, nil))
	defer w.Stop()
	elapse(within)
	want("at first", w.Consumer, 1)
	elapse(3 * time.Hour)
	want("three hours later", w.Consumer, 1)
	function := d.worker(d.table, nil)
	if err := function.Sweep(d.t.Context()); err != nil {
		d.t.Fatal(err)
	}
	want("after a sweep", function, 1)
	rec, err := w.Ledger().Load(d.t.Context(), dedupe.Key{Operation: "refund", ID: "order-17"})
	if err == nil {
		_, err = decision.Resolve(d.t.Context(), w.Ledger(), rec, "ann", "paid by hand", store.StateCompleted, nil)
	}
	if err != nil {
		d.t.Fatal(err)
	}
	elapse(2 * time.Minute)
	want("after the decision", w.Consumer, 0)
}

func TestWhatWaitsForAPersonIsCountedUntilItIsResolved(t *testing.T) {
	t.Parallel()
	for name, answer := range map[string]error{
		"no answer": errors.New("timed out"), "refused for hours": dedupe.Unavailable(errors.New("403")),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			underEveryRecovery(t, func(t *testing.T, d refundDesk) {
				first := workertest.StartWorker(t, d.worker(d.table, func() error { return answer }))
				elapse(30 * time.Minute)
				first.Stop()
				d.wantCountedUntilResolved(4 * time.Hour)
			})
		})
	}
}

// cutOff is a table that its process can no longer write to.
type cutOff struct {
	*records.Store

	cut atomic.Bool
}

func (s *cutOff) Swap(ctx context.Context, key dedupe.Key, e store.Expect, next store.Record) (store.Record, error) {
	if s.cut.Load() {
		return store.Record{}, errPlain
	}
	return s.Store.Swap(ctx, key, e, next)
}

func TestOneProcessListsAnOperationWhoseWorkerAndMessageAreGone(t *testing.T) {
	t.Parallel()
	underEveryRecovery(t, func(t *testing.T, d refundDesk) {
		table := &cutOff{Store: d.table}
		dying := workertest.StartWorker(t, d.worker(table, func() error {
			table.cut.Store(true)
			return nil
		}))
		elapse(time.Second)
		dying.Stop()
		d.wantCountedUntilResolved(26 * time.Hour) // An operation that may run again waits a day for its message.
	})
}

// forbidding refuses some queries, as a role does that lacks a permission.
type forbidding struct {
	*records.Store

	refuses func(store.Query) bool
}

func (s forbidding) List(ctx context.Context, q store.Query) (store.Listing, error) {
	if s.refuses(q) {
		return store.Listing{}, fmt.Errorf("%w: access denied", store.ErrSetup)
	}
	return s.Store.List(ctx, q)
}

// A function that only handles batches never lists. Each refusal would use up a receive of healthy messages.
func TestBatchNeedsNoPermissionToList(t *testing.T) {
	t.Parallel()
	underEveryRecovery(t, func(t *testing.T, d refundDesk) {
		q := memory.New(memory.Config{})
		q.Send(memory.Message{Attributes: map[string]string{"Idempotency-Key": "order-17"}, Body: []byte("4200")})
		source := q.Source()
		table := forbidding{d.table, func(store.Query) bool { return true }}
		c := d.workerOf(source, table, func() error { return nil })
		messages, err := source.Receive(t.Context(), 1)
		if err != nil {
			t.Fatal(err)
		}
		if events, err := c.Handle(t.Context(), messages); err != nil || events[0].Disposition != queue.Acked {
			t.Errorf("got %v and %v, want an ack", events, err)
		}
		if err := c.Sweep(t.Context()); !errors.Is(err, dedupe.ErrSetup) {
			t.Errorf("a sweep: got %v, want a set-up error", err)
		}
	})
}

func TestWorkerThatMayNotListDoesNotStart(t *testing.T) {
	t.Parallel()
	underEveryRecovery(t, func(t *testing.T, d refundDesk) {
		for want, refuses := range map[string]func(store.Query) bool{
			"the attention list cannot be read": func(q store.Query) bool { return q.Attention },
			"the records cannot be scanned":     func(q store.Query) bool { return !q.Attention },
		} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			err := d.worker(forbidding{d.table, refuses}, nil).Run(ctx)
			cancel()
			if !errors.Is(err, dedupe.ErrSetup) || !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("got %v, want a set-up error that says %q", err, want)
			}
		}
	})
}
