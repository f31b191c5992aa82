package worker_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/consumer/limit"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// late answers a receive of one message only after a while, as over a slow connection.
type late struct {
	*fakeQueue

	id    string
	after time.Duration
	was   atomic.Bool
}

func (l *late) Receive(ctx context.Context, limit int) ([]*queue.Message, error) {
	msgs, err := l.fakeQueue.Receive(ctx, limit)
	if len(msgs) > 0 && msgs[0].ID == l.id && !l.was.Swap(true) {
		elapse(l.after)
	}
	return msgs, err
}

// failsOnce gives a handler whose first run of a key takes so long, and fails with a retry after a while.
func (r *rig) failsOnce(
	id string, takes, again time.Duration,
) func(context.Context, *dedupe.Operation, order) (string, error) {
	return func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
		if op.Key().ID == id && r.Ran(id) == 1 {
			elapse(takes)
			return "", dedupe.RetryAfter(errPlain, again)
		}
		return "done", nil
	}
}

// The head fails while the source is already delivering the next message. That message must wait for the head, although
// the worker holds nothing of its group when it arrives.
func TestWhatWasGivenOutBehindAHeldHeadDoesNotOvertakeIt(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Queue.Eager = true
		r.Source = &late{fakeQueue: r.Queue, id: "m-b", after: time.Second}
		r.Handle = r.failsOnce("a", 500*time.Millisecond, 10*time.Second)
		r.Queue.Send(grouped("g", "a")...)
		w := r.Start()
		elapse(100 * time.Millisecond)
		r.Queue.Send(grouped("g", "b", "c")...)
		elapse(time.Minute)
		w.Stop()
		if got := r.Order(); !slices.Equal(got, []string{"a", "a", "b", "c"}) {
			t.Errorf("ran %q, want the head again first", got)
		}
		for _, id := range []string{"m-b", "m-c"} {
			if got := r.Queue.Entry(id).Delays; len(got) != 1 || got[0] < 9*time.Second {
				t.Errorf("%s went back for %v, want once, for as long as the head stays away", id, got)
			}
		}
		r.WantEmpty()
	})
}

// A message arrives too early, and its nack outlasts the head's delay. Later messages must still wait for it.
func TestNothingOvertakesWhatCameTooEarly(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Queue.Eager = true
		r.Source = &late{fakeQueue: r.Queue, id: "m-b", after: time.Second}
		r.Queue.Faults.Nack = func(m *queue.Message) error {
			if m.ID == "m-b" {
				elapse(20 * time.Second)
			}
			return nil
		}
		r.Handle = r.failsOnce("a", 500*time.Millisecond, 10*time.Second)
		r.Queue.Send(grouped("g", "a")...)
		w := r.Start()
		elapse(100 * time.Millisecond)
		r.Queue.Send(grouped("g", "b")...)
		elapse(15 * time.Second)
		r.Queue.Send(grouped("g", "c")...)
		elapse(time.Minute)
		w.Stop()
		if got := r.Order(); !slices.Equal(got, []string{"a", "a", "b", "c"}) {
			t.Errorf("ran %q, want all in order", got)
		}
		r.WantEmpty()
	})
}

// A Receive may block for hours. Its messages must not count as fetched before the head was nacked. Otherwise every
// worker that once held the head would nack them and use up their receives.
func TestAHeadThatWasDoneElsewhereCostsNoReceives(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
			if op.Key().ID == "a" {
				return "", dedupe.RetryAfter(errPlain, time.Second)
			}
			return "done", nil
		}
		r.Queue.Send(grouped("g", "a")...)
		w := r.Start()
		elapse(100 * time.Millisecond)
		r.Queue.Mu.Lock()
		r.Queue.Done(r.Queue.Entries[0])
		r.Queue.Mu.Unlock()
		elapse(time.Minute)
		r.Queue.Send(grouped("g", "b")...)
		elapse(time.Second)
		w.Stop()
		r.WantRuns("b", 1)
		if n := len(r.Queue.Entry("m-b").Receives); n != 1 {
			t.Errorf("b was received %d times, want once", n)
		}
	})
}

// A running head's visibility timeout ends, so the same worker receives it and its successors again. The head stays
// first after they have all been nacked and redelivered.
func TestAHeadThatComesBehindItselfStaysAhead(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Queue.Faults.Extend = func(m *queue.Message) error {
			if m.ID == "m-a" {
				return errBroken
			}
			return nil
		}
		r.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
			if op.Key().ID != "a" || r.Ran("a") == 3 {
				return "done", nil
			}
			if r.Ran("a") == 1 {
				elapse(100 * time.Second)
			}
			return "", dedupe.RetryAfter(errPlain, time.Second)
		}
		r.Queue.Send(grouped("g", "a", "b", "c")...)
		r.Work(time.Hour)
		if got := r.Order(); !slices.Equal(got, []string{"a", "a", "a", "b", "c"}) {
			t.Errorf("ran %q, want the order kept", got)
		}
		r.WantEmpty()
	})
}

// If a nack fails, the message returns after its visibility timeout. Its successors must not run earlier.
func TestGroupWaitsForAMessageWhoseNackFailed(t *testing.T) {
	for failing, next := range map[string]string{"m-a": "m-b", "m-b": "m-c"} {
		inBubble(t, func(t *testing.T, r *rig) {
			r.Queue.Eager = true // this source does not keep it back
			r.Queue.Faults.Nack = func(m *queue.Message) error {
				if m.ID == failing {
					return errBroken
				}
				return nil
			}
			r.Handle = r.failsOnce("a", 0, time.Second)
			r.Queue.Send(grouped("g", "a", "b", "c")...)
			r.Work(5 * time.Minute)
			if got := r.Order(); !slices.Equal(got, []string{"a", "a", "b", "c"}) {
				t.Errorf("ran %q, want the head twice, then the others in order", got)
			}
			if got := r.Queue.Entry(next).Delays; len(got) == 0 || got[0] < 30*time.Second {
				t.Errorf("%s went back for %v, want the visibility of 30 s", next, got)
			}
			r.WantEmpty()
		})
	}
}

// A message joins its lane after the head was nacked, while the successors are still being nacked.
func TestWhatComesWhileAGroupGoesBackDoesNotOvertake(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Queue.Eager = true
		r.Queue.Faults.NackTakes = 2 * time.Second
		r.Handle = r.failsOnce("a", 0, 10*time.Second)
		r.Queue.Send(grouped("g", "a", "b")...)
		w := r.Start()
		elapse(3 * time.Second)
		r.Queue.Send(grouped("g", "c")...)
		elapse(time.Minute)
		w.Stop()
		if got := r.Order(); !slices.Equal(got, []string{"a", "a", "b", "c"}) {
			t.Errorf("ran %q, want the head again first", got)
		}
		r.WantEmpty()
	})
}

// A store outage does not count as the head's running time, so it does not lengthen the successors' delay.
func TestAnOutageIsNotTheHeadsTime(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Handle = workertest.Blocks(5 * time.Second)
		r.Store.Fail(errBroken)
		r.Queue.Eager = true
		r.Queue.Send(grouped("g", "a", "b")...)
		w := r.Start()
		elapse(10 * time.Minute)
		r.Store.Fail(nil)
		for r.Ran("a") == 0 {
			elapse(time.Second)
		}
		r.Queue.Send(grouped("g", "c")...) // the lane looks at itself
		elapse(20 * time.Second)
		w.Stop()
		if got := r.Order(); !slices.Equal(got, []string{"a", "b", "c"}) {
			t.Errorf("ran %q, want all within 20 s", got)
		}
		r.wantNacksOnlyAfterHoldTimes()
		r.WantEmpty()
	})
}

func TestPendingSkipIsForGroupsOnly(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Config.Recovery, r.Config.SkipPending = dedupe.AtMostOnce(), true
		r.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
			if strings.HasPrefix(op.Key().ID, "bad") {
				return "", errPlain
			}
			return "done", nil
		}
		r.Queue.Send(message("bad-alone", `{"amount":1}`))
		r.Queue.Send(grouped("g", "bad-head", "next")...)
		w := r.Start()
		elapse(time.Second)
		w.Stop()
		if e := r.First("m-bad-alone"); e.Disposition != queue.Nacked {
			t.Errorf("told %+v, want what has no group to wait", e)
		}
		d := r.WantDead("m-bad-head", deadletter.Pending)
		if !strings.Contains(d.Detail, "ask the provider") || d.Identity == "" || d.Attempts != 1 {
			t.Errorf("dead letter %+v, want what to do, the key and the attempts", d.Disposal)
		}
		rec := r.Store.Record(keyOf("bad-head"))
		if rec.State != store.StateUnknown ||
			rec.Attention.Reasons&store.AttentionUnknown == 0 || rec.Attention.At.IsZero() {
			t.Errorf("record %+v, want it unknown and listed", rec)
		}
		r.WantRuns("next", 1)
	})
}

// slow is a queue whose answers and hand-backs take their time.
type slow struct {
	*fakeQueue

	dice *workertest.Dice
}

func (s *slow) Receive(ctx context.Context, limit int) ([]*queue.Message, error) {
	msgs, err := s.fakeQueue.Receive(ctx, limit)
	elapse(s.dice.UpTo(20 * time.Millisecond))
	return msgs, err
}

func (s *slow) Settle(ctx context.Context, m *queue.Message, d queue.Disposal) (bool, error) {
	if d.Disposition == queue.Nacked {
		elapse(s.dice.UpTo(30 * time.Millisecond))
		defer func() { elapse(s.dice.UpTo(30 * time.Millisecond)) }()
	}
	return s.fakeQueue.Settle(ctx, m, d)
}

// Slow calls, pauses and failing heads neither reorder a group nor cause endless nacks. An eager source breaks the
// contract by delivering past a delayed message, so it is tested without failures.
func TestRandomCallsKeepTheOrderOfGroups(t *testing.T) {
	for seed := range basetest.Seeds(t, basetest.SeedCount(40, 200)) {
		eager := seed%2 == 0
		t.Run(fmt.Sprintf("eager %v seed %d", eager, seed), func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				d := workertest.NewDice(seed)
				r.Queue.Eager, r.Source, r.Config.Workers = eager, &slow{r.Queue, d}, 1+int(seed%5)
				r.Config.Ledger.AttemptBound = 1000 // Five failures in a row do happen among 6,000 messages.
				r.Handle = func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
					err := wait(ctx, d.UpTo(5*time.Millisecond))
					if !eager && d.Roll(0.1) {
						err = dedupe.RetryAfter(errPlain, d.UpTo(50*time.Millisecond))
					}
					return "done", err
				}
				w := r.Start()
				var want [3][]string
				for i := range 60 {
					id := fmt.Sprintf("g%d-%03d", i%3, i)
					want[i%3] = append(want[i%3], id)
					r.Queue.Send(inGroup(fmt.Sprint("g", i%3), message(id, `{"amount":1}`)))
					elapse(d.UpTo(3 * time.Millisecond))
					if d.Roll(0.3) {
						w.Pause()
						elapse(d.UpTo(10 * time.Millisecond))
						w.Resume()
					}
				}
				elapse(time.Minute)
				w.Stop()
				r.WantEmpty()
				for g := range want {
					if got := slices.Compact(of(r.Order(), fmt.Sprint("g", g))); !slices.Equal(got, want[g]) {
						t.Errorf("group %d ran %q, want %q", g, got, want[g])
					}
				}
				for _, e := range r.Queue.Entries {
					if n := len(e.Receives); n > 15 {
						t.Errorf("%s was received %d times", e.Message.ID, n)
					}
				}
			})
		})
	}
}

// shared is a queue for which several workers compete.
type shared struct {
	*fakeQueue

	maxReceives int
}

func (s shared) Describe() queue.Traits {
	return queue.Traits{Visibility: s.Visibility, Shared: true, MaxReceives: s.maxReceives}
}

// overlapping has a poll under way whose answer only the next Receive collects.
type overlapping struct {
	shared

	calls  int
	answer []*queue.Message
}

func (o *overlapping) Receive(ctx context.Context, limit int) ([]*queue.Message, error) {
	o.calls++
	switch o.calls {
	case 1:
		head, err := o.fakeQueue.Receive(ctx, 1)
		o.answer, _, _ = o.Take(1)
		o.answer[0].AskedAt = time.Now()
		return head, err
	case 2:
		return o.answer, nil
	}
	return o.fakeQueue.Receive(ctx, limit)
}

// The worker has room again only after it has nacked the head. The answer that it then gets is older than the nack.
func TestAnswerOfAnEarlierPollDoesNotOvertakeANack(t *testing.T) {
	onSharedQueue(t, func(t *testing.T, r *rig) {
		r.Queue.Eager, r.Source, r.Config.Workers = true, &overlapping{shared: shared{r.Queue, 0}}, 1
		r.Handle = r.failsOnce("a", 500*time.Millisecond, 5*time.Second)
		r.Queue.Send(grouped("g", "a", "b")...)
		r.Work(time.Minute)
		if got, want := r.Order(), []string{"a", "a", "b"}; !slices.Equal(got, want) {
			t.Errorf("got the runs %q, want %q", got, want)
		}
	})
}

func TestMessagesBehindHeadsAreBounded(t *testing.T) {
	const workers = 16
	for size, most := range map[int]int{0: workers + 9*(workers+10), 1 << 20: workers + 32} {
		onSharedQueue(t, func(t *testing.T, r *rig) {
			r.Source, r.Handle = shared{r.Queue, 1}, workertest.Takes(time.Hour)
			body := []byte(`{"amount":1,"pad":"` + strings.Repeat("x", max(size-1000, 0)) + `"}`)
			for i := range 400 {
				m := inGroup(fmt.Sprint("g", i/100), message(fmt.Sprint("k", i), ""))
				m.Body = body
				r.Queue.Send(m)
			}
			r.Queue.Eager = true
			w := r.Start()
			defer w.Stop()
			elapse(10 * time.Minute)
			if h := w.Health(); h.Held != most || h.Stalled != nil || r.Queue.Count("nack") > 0 {
				t.Errorf("got %+v and %d nacks, want %d held and no stall or nack", h, r.Queue.Count("nack"), most)
			}
		})
	}
}

func TestJammedGroupGoesToAnotherWorkerInOrder(t *testing.T) {
	onSharedQueue(t, func(t *testing.T, r *rig) {
		r.Source, r.Config.Workers = shared{r.Queue, 0}, 1
		r.Handle = r.failsOnce("slow", 10*time.Second, 0)
		r.SendMany("quick", 30)
		r.Queue.Send(message("slow", `{}`))
		r.Queue.Send(grouped("g", "g1", "g2", "g3")...)
		jammed := r.Start()
		defer jammed.Stop()
		elapse(2 * time.Second)
		r.Work(time.Second)
		if got, want := of(r.Order(), "g"), []string{"g1", "g2", "g3"}; !slices.Equal(got, want) {
			t.Errorf("got the runs %q, want %q", got, want)
		}
		if h, e := jammed.Health(), r.First("m-g1"); h.BlockedGroups != 0 || !e.HandedBack {
			t.Errorf("got %+v and %+v, want no blocked group, and the head handed back", h, e)
		}
	})
}

func TestDelayedMessageLeavesItsRoomToOthers(t *testing.T) {
	onSharedQueue(t, func(t *testing.T, r *rig) {
		keys, err := limit.New(limit.Config{PerSecond: 0.2, Burst: 1})
		if err != nil {
			t.Fatal(err)
		}
		r.Source, r.Config.Workers, r.Config.KeyLimit = shared{r.Queue, 0}, 1, keys
		r.Handle = workertest.Takes(time.Second)
		r.SendMany("k", 3)
		w := r.Start()
		defer w.Stop()
		if elapse(2 * time.Second); w.Health().Held != 2 {
			t.Errorf("got %+v, want both limited messages to wait in the worker", w.Health())
		}
	})
}
