package consumertest

import (
	"cmp"
	"context"
	"errors"
	"strconv"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

const (
	// maxDeliveries ends the retries that count as no attempt.
	maxDeliveries = 100
	// patience is the real time that one message may take.
	patience = time.Minute
)

// A Worker stands for all workers of one test, and for their store. Use it only on the test's goroutine.
type Worker struct {
	// Outcomes has one entry for each message of the last Run, in the same order.
	Outcomes []Outcome

	t        testing.TB
	records  *memory.Store
	messages int      // sent so far
	crashes  *crashes // nil outside EveryCrash
}

// New makes a worker with an empty store.
func New(t testing.TB) *Worker { return &Worker{t: t, records: memory.New()} }

// Run sends the messages, and works until the queue is empty. Each message comes to its end before the next begins.
// The store keeps its records, so a later Run can send a duplicate or a redrive.
//
// Run returns [Completed] if all messages have completed, and otherwise the first other end.
// It fails the test if the set-up is wrong, or if a handler or a finder blocks for a minute.
// Timeout counts real time, so shorten it to test a provider that hangs.
// Run also fails the test if a step that no key protects makes its HTTP request with the handler's context.
func (w *Worker) Run(cfg consumer.Config, messages ...queue.Message) End {
	w.t.Helper()
	if len(messages) == 0 {
		w.t.Fatal("consumertest: Run got no message; make one with consumertest.Message")
	}
	end := Completed
	w.Outcomes = make([]Outcome, len(messages))
	for i, m := range messages {
		w.messages++
		m.ID, m.SentAt = cmp.Or(m.ID, "message-"+strconv.Itoa(w.messages)), cmp.Or(m.SentAt, time.Now())
		o := &w.Outcomes[i]
		if err := w.follow(cfg, m, o); err != nil {
			w.t.Fatalf("consumertest: %s: %v", m.ID, err)
		}
		if o.End != Completed {
			w.t.Logf("%s: %s after %d runs; reason %q, last error: %v", m.ID, o.End, o.Runs, o.Reason, o.Err)
		}
		if end == Completed {
			end = o.End
		}
	}
	return end
}

// follow delivers a message until it has left the queue.
func (w *Worker) follow(cfg consumer.Config, m queue.Message, o *Outcome) error {
	// The context has no deadline, because Consumer.Handle would take that for the handler's timeout.
	ctx, cancel := context.WithCancelCause(w.t.Context())
	defer cancel(nil)
	impatient := time.AfterFunc(patience, func() {
		cancel(errors.New("it has not ended within a minute: the handler or a finder blocks"))
	})
	defer impatient.Stop()
	for m.Receives = 1; m.Receives <= maxDeliveries; m.Receives++ {
		p, err := w.start(cfg, w.records, o)
		if err != nil {
			return err
		}
		e, err := p.deliver(ctx, m)
		if err != nil {
			return err
		}
		if e.Ran {
			o.Runs++
		}
		rec := w.load(e.Key)
		if !p.crashed.Load() && o.note(e, p.disposal, rec) {
			return nil
		}
		if e.Refused == deadletter.UnknownOperation { // It waits for a deploy until it is old enough.
			m.SentAt = m.SentAt.Add(-p.disposal.Delay)
		}
		if err := w.passTime(ctx, p, rec); err != nil {
			return err
		}
	}
	o.End = Waiting
	return nil
}

func (w *Worker) load(key store.Key) store.Record {
	rec, _ := w.records.Load(context.Background(), key) // In memory, only the context could fail.
	return rec
}
