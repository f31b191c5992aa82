package onlambda_test

import (
	"context"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
)

// hangFor lets the call of one refund never answer. It returns when its context ends, as the guide asks.
func (r *rig) hangFor(slow string) (runs *int) {
	runs = new(int)
	r.allowReceives("100")
	r.change = func(c *consumer.Config) { c.Recovery = dedupe.SameKey(24 * time.Hour) }
	r.before = func(ctx context.Context, id string) error {
		if id != slow {
			return nil
		}
		*runs++
		<-ctx.Done()
		return ctx.Err()
	}
	return runs
}

func (r *rig) record(id string) store.Record {
	return must(r.config().Store.Load(r.t.Context(), store.Key{Operation: "refund", ID: id}))
}

func TestAHandlerThatUsesUpItsInvocationUsesUpAnAttempt(t *testing.T) {
	t.Parallel()
	inBubble(t, "refunds.fifo", func(t *testing.T, r *rig) {
		runs, began := r.hangFor("slow"), time.Now()
		r.send("slow")
		r.send(numbered(9)...)
		r.poll(mapping{})
		r.wantPaid(1, numbered(9)...)
		listed := r.record("slow").NeedsAttention != 0
		if took := time.Since(began); *runs != 25 || !listed || took < time.Hour {
			t.Errorf("got %d runs in %v, listed: %t; want 25 with a back-off, and a listed record", *runs, took, listed)
		}
	})
}

func TestAHandlerThatStartedLateKeepsItsAttempt(t *testing.T) {
	t.Parallel()
	inBubble(t, "refunds.fifo", func(t *testing.T, r *rig) {
		runs := r.hangFor("late")
		hang := r.before
		r.before = func(ctx context.Context, id string) error {
			_ = takes(3*time.Second)(ctx, id)
			return hang(ctx, id)
		}
		r.send("a", "b", "c", "d", "late")
		r.deliver(mapping{}, r.process(), r.receive(10))
		if attempts := r.record("late").Attempt; *runs != 1 || attempts != 0 {
			t.Errorf("got %d runs and %d attempts, want 1 and 0", *runs, attempts)
		}
	})
}

// Each return of the head uses up a receive of the messages behind it too.
func TestAHeadThatIsAlwaysRefusedTakesNoFollowerToTheDeadLetters(t *testing.T) {
	t.Parallel()
	inBubble(t, "refunds.fifo", func(_ *testing.T, r *rig) {
		r.before = func(_ context.Context, id string) error {
			return map[string]error{"refused": dedupe.Unavailable(errBank)}[id]
		}
		r.send("refused")
		r.send(numbered(9)...)
		r.poll(mapping{})
		r.wantPaid(1, numbered(9)...)
	})
}
