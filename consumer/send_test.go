package consumer_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// postOffice is a sender that can fail and keeps what it was given.
type postOffice struct {
	mu    sync.Mutex
	sent  []store.Dispatch
	calls int
	fail  func(call int) error // before it does something
}

func (o *postOffice) send(_ context.Context, d store.Dispatch) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.calls++
	if o.fail != nil {
		if err := o.fail(o.calls); err != nil {
			return err
		}
	}
	o.sent = append(o.sent, d)
	return nil
}

func (o *postOffice) all() []store.Dispatch {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Clone(o.sent)
}

// ids of all messages that went out, in order.
func (o *postOffice) ids() (ids []string) {
	for _, d := range o.all() {
		for _, m := range d.Messages {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// replies is a handler that sends one message.
func replies(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
	return "done", outbox.Send(ctx, op, dedupe.Outgoing{To: "replies", Body: []byte("paid")})
}

func TestOutgoingIsSentAfterTheCompletionAndBeforeTheAck(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		var out postOffice
		r.cfg.Ledger.Sender = outbox.SendFunc(func(ctx context.Context, d store.Dispatch) error {
			r.queue.journal.add("send %s", d.Messages[0].Body)
			return out.send(ctx, d)
		})
		r.handle = replies
		r.queue.send(message("k", `{"amount":1}`))
		w := r.start()
		elapse(time.Second)
		want := []string{
			"store in_progress k", "run k", "store completed k", "send paid", "store completed k", "ack m-k",
		}
		if got := r.queue.journal.all(); !slices.Equal(got, want) {
			t.Errorf("order of calls %q, want %q", got, want)
		}
		if d := out.all()[0]; d.Replayed || d.Key != keyOf("k") {
			t.Errorf("dispatch %+v, want the first run's", d)
		}
		again := message("k", `{"amount":1}`)
		again.ID = "again"
		r.queue.send(again)
		elapse(time.Second)
		w.stop()
		if n := len(out.all()); n != 1 {
			t.Errorf("sent %d times, want once", n)
		}
		if e := r.first("m-k"); e.Sent != 1 || e.Unsent {
			t.Errorf("told %+v, want one message sent", e)
		}
		if e := r.first("again"); e.Sent != 0 || !e.Replayed {
			t.Errorf("told %+v, want a replay that sends nothing", e)
		}
		if c := w.Counts(); c.Sent != 1 || c.Unsent != 0 {
			t.Errorf("counts %d sent, %d unsent, want 1 and 0", c.Sent, c.Unsent)
		}
		r.wantEmpty()
	})
}

// While the sender fails the message is not acked, comes back ever more rarely, and its handler is not run again.
func TestOutgoingThatFailsHoldsUpTheAck(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		const failures = 6
		out := postOffice{fail: func(call int) error {
			switch {
			case call == 2:
				panic("a bug in the sender")
			case call <= failures:
				return errBroken
			}
			return nil
		}}
		r.cfg.Ledger.Sender, r.handle = outbox.SendFunc(out.send), replies
		r.cfg.Backoff, r.cfg.BackoffMax = 8*time.Second, 16*time.Second
		r.queue.send(message("k", `{"amount":1}`))
		w := r.start()
		elapse(10 * time.Minute)
		w.stop()
		r.wantRuns("k", 1)
		r.wantEmpty()
		es := r.told("m-k")
		if len(es) != failures+1 {
			t.Fatalf("%d deliveries, want %d", len(es), failures+1)
		}
		for i, e := range es[:failures] {
			if e.Disposition != queue.Nacked || !e.Unsent || e.Err == nil ||
				e.Delay < 500*time.Millisecond || e.Delay > 8*time.Second<<i || e.Replayed != (i > 0) {
				t.Errorf("delivery %d: told %+v, want it handed back for its messages", i+1, e)
			}
		}
		d := out.all()
		if len(d) != 1 || !d[0].Replayed {
			t.Errorf("sent %+v, want one dispatch that says it is a replay's", d)
		}
		if c := w.Counts(); c.Unsent != failures || c.Sent != 1 || c.Ran != 1 {
			t.Errorf("counts %+v", c)
		}
		if rec := r.store.record(keyOf("k")); rec.Undispatched() {
			t.Error("the record does not know that they were sent")
		}
	})
}

// A sender outage of several days uses few receives. The message is dead-lettered with a reason before the broker would
// move it silently. A redrive replays it and sends its outgoing messages.
func TestOutgoingThatCannotBeSentForADay(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		var mended atomic.Bool
		out := postOffice{fail: func(int) error {
			if mended.Load() {
				return nil
			}
			return errors.Join(errBroken, dedupe.ErrNoResult) // of a ledger of the sender's own
		}}
		r.cfg.Ledger.Sender, r.handle = outbox.SendFunc(out.send), replies
		r.queue.send(message("k", `{"amount":1}`))
		r.work(48 * time.Hour)
		r.wantRuns("k", 1)
		d := r.wantDead("m-k", deadletter.OutgoingUnsent)
		n := len(r.told("m-k"))
		if n < 24 || n > 70 || d.State != store.StateCompleted || !strings.Contains(d.Redrive, "replayed") {
			t.Errorf("%d receives and the dead letter %+v; want about 35 of them, and what to do", n, d.Disposal)
		}
		again := message("k", `{"amount":1}`)
		again.ID = "moved back"
		r.queue.send(again)
		time.AfterFunc(time.Second, func() { mended.Store(true) }) // too late for its first try
		r.work(2 * time.Hour)
		r.wantRuns("k", 1)
		if n := len(out.all()); n != 1 || r.store.record(keyOf("k")).Undispatched() {
			t.Errorf("sent %d times, want once when it was moved back", n)
		}
	})
}

// A message that was taken back meanwhile is not handed back: whoever has it now sends.
func TestOutgoingOfALostMessage(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		revoked := make(chan struct{})
		r.src = revoking{r.queue, revoked}
		r.cfg.Ledger.Sender, r.handle = outbox.SendFunc(func(context.Context, store.Dispatch) error {
			close(revoked)
			return errBroken
		}), replies
		r.queue.send(message("k", `{"amount":1}`))
		r.work(5 * time.Second)
		if e := r.first("m-k"); e.Disposition != queue.Abandoned || !e.Unsent || r.queue.count("nack") != 0 {
			t.Errorf("told %+v after %d hand-backs, want it left alone", e, r.queue.count("nack"))
		}
	})
}

// A crash after the completion, before or after the sending: whoever gets the message sends, with the same id.
func TestOutgoingOfAWorkerThatDied(t *testing.T) {
	for _, sent := range []bool{false, true} {
		t.Run(map[bool]string{false: "before it sent", true: "before it recorded that it sent"}[sent],
			func(t *testing.T) {
				inBubble(t, func(t *testing.T, r *rig) {
					var out postOffice
					died := make(chan struct{})
					r.cfg.Ledger.Sender = outbox.SendFunc(func(ctx context.Context, d store.Dispatch) error {
						if out.calls > 0 {
							return out.send(ctx, d)
						}
						out.calls++
						if sent {
							out.sent = append(out.sent, d)
						}
						r.store.fail(errBroken)
						r.queue.faults.nack = func(*queue.Message) error { return errBroken }
						close(died)
						return errBroken
					})
					r.handle = replies
					r.queue.send(message("k", `{"amount":1}`))
					first := r.start()
					<-died
					elapse(time.Second)
					first.cancel()
					if err := <-first.done; err != nil {
						t.Errorf("run: %v", err)
					}
					r.store.fail(nil)
					r.queue.faults.nack = nil
					r.work(5 * time.Minute)
					r.wantRuns("k", 1)
					r.wantEmpty()
					ids := out.ids()
					if want := map[bool]int{false: 1, true: 2}[sent]; len(ids) != want || ids[0] != ids[len(ids)-1] {
						t.Errorf("sent %q, want %d with one id", ids, want)
					}
				})
			})
	}
}

// If a stop comes after the completion, the outgoing messages are still sent, within a time limit.
func TestOutgoingIsSentDuringTheStop(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		var out postOffice
		r.cfg.Ledger.Sender = outbox.SendFunc(func(ctx context.Context, d store.Dispatch) error {
			if err := wait(ctx, 28*time.Second); err != nil {
				return err
			}
			return out.send(ctx, d)
		})
		r.handle = replies
		r.queue.send(message("k", `{"amount":1}`))
		w := r.start()
		elapse(time.Second)
		w.stop()
		if n := len(out.all()); n != 1 {
			t.Errorf("sent %d times, want once, although the drain was over", n)
		}
		r.wantEmpty()
	})
}

// If the outgoing messages are lost, the incoming message must neither return forever nor vanish.
func TestOutgoingThatIsLostIsADeadLetter(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		var out postOffice
		r.cfg.Ledger.Sender = outbox.SendFunc(out.send)
		rec := r.abandoned("k", dedupe.Rerun, 1)
		rec.State, rec.Outgoing, rec.Result = store.StateCompleted, 1, &dedupe.Result{}
		r.store.put(rec)
		r.queue.send(message("k", `{"amount":1}`))
		r.work(time.Minute)
		r.wantRuns("k", 0)
		d := r.wantDead("m-k", deadletter.OutgoingLost)
		if !strings.Contains(d.Redrive, "by hand") || d.State != store.StateCompleted {
			t.Errorf("dead letter %+v, want what to do", d.Disposal)
		}
	})
}
