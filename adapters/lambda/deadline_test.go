package onlambda_test

import (
	"context"
	"encoding/json"
	"errors"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	onlambda "github.com/claimonce/claimonce/adapters/lambda"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store"
)

func TestTheDeadlineLeavesNoUnknownOutcome(t *testing.T) {
	t.Parallel()
	for each, n := range map[time.Duration]int{4 * time.Second: 60, 12 * time.Second: 4} {
		inBubble(t, "refunds.fifo", func(t *testing.T, r *rig) {
			r.before = takes(each)
			r.send(numbered(n)...)
			began := time.Now()
			r.poll(mapping{partial: true})
			r.wantPaid(0, numbered(n)...)
			if took, asked := time.Since(began), r.questions.Load(); asked != 0 || took > each*time.Duration(n+1) {
				t.Errorf("%d refunds of %v: got %d unknown in %v, want none and no pause", n, each, asked, took)
			}
		})
	}
}

// A quick handler does not show how long the next one takes.
func TestNoHandlerStartsInTheLastThird(t *testing.T) {
	t.Parallel()
	inBubble(t, "refunds.fifo", func(t *testing.T, r *rig) {
		r.before = takes(2 * time.Second)
		r.send(numbered(10)...)
		wantError(t, r.invoke(r.process(), r.event(r.receive(10))), "2 of 10 messages will come back (0 ran")
	})
}

func TestABatchThatIsFarTooLargeMakesNoDeadLetter(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	for _, window := range []time.Duration{0, time.Minute} {
		inBubble(t, "refunds", func(_ *testing.T, r *rig) {
			r.before, r.change = takes(8*time.Second), func(c *consumer.Config) { c.Workers = 2 }
			r.send(numbered(100)...)
			r.poll(mapping{size: 10_000, window: window})
			r.wantPaid(0, numbered(100)...)
		})
	}
}

func TestAShortTimeoutIsRefusedWithAdvice(t *testing.T) {
	t.Parallel()
	inBubble(t, "refunds", func(t *testing.T, r *rig) {
		r.send("a")
		f, event := onlambda.SQS(r.config()), json.RawMessage(r.event(r.receive(1)))
		short, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		wantError(t, f(short, event), "raise the function's timeout to 30 s")
		enough, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		if err := f(enough, event); err != nil {
			t.Error(err)
		}
		r.wantPaid(0, "a")
	})
}

func TestWhatOutlivesItsInvocationEndsTheProcess(t *testing.T) {
	t.Parallel()
	for _, who := range []string{"handler", "finder", "sweep's finder"} {
		// With a short limit, the consumer gives up before the function does.
		for _, limit := range []time.Duration{time.Second, time.Minute} {
			inBubble(t, "refunds", func(t *testing.T, r *rig) {
				frozen, flushes := make(chan struct{}), 0
				defer func() { close(frozen); <-time.After(time.Hour) }()
				r.change = func(c *consumer.Config) { c.Ledger.Lease, c.Reconciling.AskTimeout = limit, limit }
				r.asked = func(context.Context) error { <-frozen; return nil }
				r.before = func(ctx context.Context, _ string) error { return r.asked(ctx) }
				r.send("a")
				if who != "handler" {
					r.before = once("a", errBank)
					r.deliver(mapping{}, r.process(), r.receive(1))
					<-time.After(10 * time.Minute)
				}
				event := r.event(r.receive(1))
				if who == "sweep's finder" {
					event = schedule
				}
				r.flush = append(r.flush, func(context.Context) error { flushes++; return nil })
				wantError(t, r.invoke(r.process(), event), "ending the process")
				if r.exits.Load() != 1 || flushes != 1 {
					t.Errorf("%s: got %d exits and %d flushes, want one of each", who, r.exits.Load(), flushes)
				}
			})
		}
	}
}

// goroutines counts those of the test's bubble.
func goroutines() int {
	synctest.Wait()
	stacks := make([]byte, 8<<20)
	all := string(stacks[:runtime.Stack(stacks, true)])
	head, _, _ := strings.Cut(all, "\n")
	return strings.Count(all, head[strings.Index(head, "synctest bubble"):])
}

type slowSink struct {
	each    time.Duration
	entries atomic.Int64
}

func (s *slowSink) Append(ctx context.Context, entries []audit.Entry) error {
	defer s.entries.Add(int64(len(entries)))
	return takes(s.each)(ctx, "")
}

func TestNothingIsLeftBehind(t *testing.T) {
	t.Parallel()
	inBubble(t, "refunds", func(t *testing.T, r *rig) {
		sink := &slowSink{each: 300 * time.Millisecond}
		trail := must(audit.New(sink, audit.Config{}))
		defer func() { _ = trail.Close(t.Context()) }()
		var buffered, exported atomic.Int64
		r.change = func(c *consumer.Config) {
			c.Ledger.Observe, c.Observe = trail.Observe, func(context.Context, consumer.Event) { buffered.Add(1) }
		}
		r.flush = append(r.flush, trail.Flush,
			func(context.Context) error { exported.Add(buffered.Swap(0)); return nil })
		r.after = once("b", errBank)
		r.server.Inject(awstest.Delay("DeleteMessageBatch", time.Second, 0))
		r.send("a", "b")
		f, before := r.process(), goroutines()
		for _, event := range []string{r.event(r.receive(10)), schedule} {
			entries := sink.entries.Load()
			_ = r.invoke(f, event)
			left := goroutines() - before
			if left != 0 || trail.Counts().Waiting != 0 || sink.entries.Load() == entries {
				t.Errorf("got %d more goroutines and the trail %+v, want all entries written", left, trail.Counts())
			}
			<-time.After(10 * time.Minute)
		}
		if exported.Load() != 2 {
			t.Errorf("got %d exported events, want 2", exported.Load())
		}
	})
}

func TestAFlushThatHangsFailsTheInvocationInTime(t *testing.T) {
	t.Parallel()
	inBubble(t, "refunds", func(t *testing.T, r *rig) {
		second := errors.New("not called")
		r.before = takes(time.Hour)
		trail := must(audit.New(&slowSink{each: time.Hour}, audit.Config{Logger: r.config().Logger}))
		defer func() { _ = trail.Close(t.Context()) }()
		r.change = func(c *consumer.Config) { c.Ledger.Observe = trail.Observe }
		r.flush = append(r.flush, trail.Flush,
			func(ctx context.Context) error { second = ctx.Err(); return nil })
		r.send("a")
		wantError(t, r.invoke(r.process(), r.event(r.receive(1))), "entries are not appended yet")
		if second != nil || r.exits.Load() != 0 {
			t.Errorf("got %v and %d exits, want time for the second flush, and no exit", second, r.exits.Load())
		}
	})
}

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
		listed := r.record("slow").Attention.Reasons != 0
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
		if attempts := r.record("late").Retry.Attempt; *runs != 1 || attempts != 0 {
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
