package consumer_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	adapter "github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/awstest"
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
)

// killed runs a worker until the given number of handlers block on the channel, and then cuts off all its calls. Call
// end before the bubble ends.
func (r *rig) killed(at chan struct{}, handlers int, after time.Duration) (end func()) {
	r.t.Helper()
	dead, plug := r.startPlugged()
	elapse(after)
	if got := dead.Health().Running; got != handlers {
		r.t.Fatalf("%d handlers run before the kill, want %d", got, handlers)
	}
	plug.pull()
	close(at)
	dead.cancel()
	return func() { r.t.Logf("the killed worker ended with %v", <-dead.done) }
}

// listed are the operations that need attention.
func listed(t *testing.T, l *dedupe.Ledger) (keys []dedupe.Key) {
	t.Helper()
	for page := ""; ; {
		got, err := l.List(t.Context(), dedupe.Query{Attention: true, Page: page, Limit: 10})
		if err != nil {
			t.Fatal(err)
		}
		for _, rec := range got.Records {
			keys = append(keys, rec.Key)
		}
		if page = got.Next; page == "" {
			return keys
		}
	}
}

// LIF-03: a handler asks its bank, exceeds its deadline and is killed. Whether it may run again is each handler's own
// choice. Where it may not, its message is put aside with the reason, its record is listed, and after a redrive the
// answer of the bank is its outcome.
func TestLIF03_KilledHandlerInTheCloud(t *testing.T) {
	for _, mode := range []dedupe.Mode{dedupe.Rerun, dedupe.RerunUnlessBegun, dedupe.Reconcile} {
		t.Run(mode.String(), func(t *testing.T) {
			inCloud(t, func(t *testing.T, r *rig) {
				b, at := newBank(), make(chan struct{})
				r.cfg.OnAbandoned, r.cfg.PendingBound = mode, time.Hour
				r.handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
					if err := b.pay(ctx, op); err != nil {
						return "", err
					}
					if r.ran("k") > 1 {
						return "done", nil
					}
					<-at
					return "", context.DeadlineExceeded
				}
				r.cloud.keyed("k", `{"amount":1}`)
				defer r.killed(at, 1, 5*time.Second)()
				w := r.start()
				elapse(2 * time.Hour)
				w.stop()
				if mode == dedupe.Rerun { // at least once
					r.wantRuns("k", 2)
					b.wantEffects(t, "k", 2)
					r.cloud.wantState(keyOf("k"), dedupe.StateCompleted)
					r.cloud.wantEmpty()
					return
				}
				r.wantRuns("k", 1)
				r.cloud.wantState(keyOf("k"), dedupe.StateUnknown)
				d := r.cloud.wantDead(deadletter.Pending, `{"amount":1}`)
				if !strings.Contains(d.Attributes[adapter.AttributeHistory], `"state":"unknown"`) {
					t.Errorf("the dead letter says %v, want the state", d.Attributes)
				}
				if got := listed(t, w.Ledger()); !slices.Equal(got, []dedupe.Key{keyOf("k")}) {
					t.Errorf("listed %v, want the unknown one", got)
				}

				r.cfg.Reconciler, r.cfg.Reconcile = b.lookUp(), reconciling()
				w = r.start()
				elapse(10 * time.Second)
				r.cloud.wantState(keyOf("k"), dedupe.StateCompleted)
				r.cloud.redrive()
				elapse(time.Minute)
				w.stop()
				r.wantRuns("k", 1)
				b.wantEffects(t, "k", 1)
				r.cloud.wantEmpty()
				if got := listed(t, w.Ledger()); len(got) != 0 {
					t.Errorf("listed %v, want nobody alarmed any more", got)
				}
			})
		})
	}
}

// crashes are operations whose worker is killed before the effect (A), after it (B), and after it while the bank does
// not know yet (C).
type crashes struct {
	bank *bank
	at   chan struct{}
	n    int // of each
}

func (c *crashes) all(f func(id string, paid, known bool)) {
	for i := range c.n {
		f(fmt.Sprint("A", i), false, true)
		f(fmt.Sprint("B", i), true, true)
		f(fmt.Sprint("C", i), true, false)
	}
}

func (c *crashes) handle(r *rig) func(context.Context, *dedupe.Operation, order) (string, error) {
	return func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
		id := op.Key().ID
		step, err := op.Begin(ctx, charge)
		if err != nil {
			return "", err
		}
		first := r.ran(id) == 1
		if first && id[0] == 'A' {
			<-c.at
			return "", errPlain
		}
		if err := c.bank.perform(op, step); err != nil {
			return "", err
		}
		if first {
			<-c.at
		}
		return "done", nil
	}
}

// settlements counts what runners settled, by key.
type settlements struct {
	mu sync.Mutex
	by map[string]int
}

func (s *settlements) observe(_ context.Context, e reconcile.Event) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if e.Kind == reconcile.KindResolved {
		s.by[e.Key.ID]++
	}
}

func (s *settlements) of(id string) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.by[id]
}

// LIF-04: crash points before and after the effect leave the same record. Two workers, each with a reconciler, meet
// them at once, and later again.
func TestLIF04_CrashPointsInTheCloud(t *testing.T) {
	for _, mode := range []dedupe.Mode{dedupe.RerunUnlessBegun, dedupe.Reconcile} {
		for _, voids := range []bool{false, true} {
			t.Run(fmt.Sprintf("%v, voids %v", mode, voids), func(t *testing.T) {
				inCloud(t, func(t *testing.T, r *rig) {
					c := &crashes{bank: newBank(), at: make(chan struct{}), n: 5}
					told := &settlements{by: map[string]int{}}
					r.cfg.OnAbandoned, r.cfg.Workers, r.cfg.Reconcile = mode, 3*c.n, reconciling()
					r.cfg.Reconcile.Observe = told.observe
					r.cfg.Reconcile.Every, r.cfg.Reconcile.BackoffMax = 30*time.Second, 5*time.Minute
					// By the list both reconcilers know of a record before it is due; both read it before either has
					// it, and one asks for a while.
					r.cfg.Reconcile.AskAfter = time.Minute
					r.cloud.server.Inject(awstest.Delay("GetItem", 0, 50*time.Millisecond))
					c.bank.takes = 3 * time.Second
					r.cfg.Reconciler = c.bank.lookUp()
					if voids {
						r.cfg.Reconciler = c.bank.voids()
					}
					r.handle = c.handle(r)
					c.all(func(id string, _, known bool) {
						r.cloud.keyed(id, `{"amount":1}`)
						c.bank.silence(id, !known)
					})
					defer r.killed(c.at, 3*c.n, 5*time.Second)()

					c.settle(t, r)
					c.check(t, r, told)
					questions := map[string]int{}
					c.all(func(id string, _, known bool) { questions[id] = c.bank.questions(id) })
					c.settle(t, r) // once more: what is settled stays as it is
					c.check(t, r, told)
					c.all(func(id string, _, known bool) {
						if got := c.bank.questions(id); known && got != questions[id] {
							t.Errorf("%s: asked %d times, then %d", id, questions[id], got)
						}
					})

					c.all(func(id string, _, _ bool) { c.bank.silence(id, false) })
					c.settle(t, r)
					c.all(func(id string, paid, _ bool) { r.cloud.wantState(keyOf(id), dedupe.StateCompleted) })
					c.all(func(id string, _, _ bool) { c.bank.wantEffects(t, id, 1) })
					r.cloud.wantEmpty()
				})
			})
		}
	}
}

// settle runs two workers at once, each over connections of its own, whose reconcilers find all by the list as well.
func (c *crashes) settle(t *testing.T, r *rig) {
	t.Helper()
	one, _ := r.startPlugged()
	two, _ := r.startPlugged()
	elapse(20 * time.Minute)
	one.stop()
	two.stop()
}

// check verifies that unpaid operations ran again, paid ones did not, and unknown ones stay unknown.
func (c *crashes) check(t *testing.T, r *rig, told *settlements) {
	t.Helper()
	c.all(func(id string, paid, known bool) {
		state, runs, settled := dedupe.StateCompleted, 1, 1
		switch {
		case !known:
			state, settled = dedupe.StateUnknown, 0
		case !paid:
			runs = 2
		}
		rec := r.cloud.wantState(keyOf(id), state)
		r.wantRuns(id, runs)
		c.bank.wantEffects(t, id, 1)
		if got := told.of(id); got != settled {
			t.Errorf("%s: settled %d times, want %d", id, got, settled)
		}
		if known && c.bank.questions(id) != 1 {
			t.Errorf("%s: asked %d times, want once", id, c.bank.questions(id))
		}
		if want := `"found"`; known && paid && (rec.Result == nil || string(rec.Result.Body) != want) {
			t.Errorf("%s: the result is %+v, want the bank's", id, rec.Result)
		}
	})
}
