package worker_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/internal/worker"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// neighbor returns a rig on the same queue and store, for a worker with a fault of its own.
func (r *rig) neighbor() *rig {
	n := &rig{workertest.NewRig(r.T)}
	n.Queue, n.Store, n.Config = r.Queue, r.Store, r.Config
	return n
}

// numbered returns the ith message. The tenants take turns, if there are any.
func numbered(i, tenants int) queue.Message {
	key := fmt.Sprintf("k%02d", i)
	if tenants == 0 {
		return message(key, `{}`)
	}
	return workertest.OfTenant(fmt.Sprint("t", i%tenants), key)
}

func (r *rig) loseProvider() { r.Handle = workertest.Fails(errRefused) }

func (r *rig) loseStore() {
	r.Store = workertest.NewStore()
	r.Store.Fail(errBroken)
}

// loseWrites is what happens to a worker of the old region after a failover. Its pings still succeed.
func (r *rig) loseWrites() {
	r.Store = workertest.NewStore()
	r.Store.Script(func(call, _ string, _ store.Record) error {
		if call == "load" {
			return nil
		}
		return errBroken
	}, nil)
}

// slowPolls lets other workers win each race for a message, so that a test does not depend on chance.
type slowPolls struct{ *fakeQueue }

func (s slowPolls) Receive(ctx context.Context, limit int) ([]*queue.Message, error) {
	for wait(ctx, 97*time.Millisecond+time.Microsecond) == nil {
		if msgs, _, _ := s.Take(limit); len(msgs) > 0 {
			return msgs, nil
		}
	}
	return nil, ctx.Err()
}

func TestHealthyWorkerTakesOverFromAnUnhealthyOne(t *testing.T) {
	for name, c := range map[string]struct {
		fault   func(*rig)
		gap     time.Duration
		tenants int // As with routes, the worker then takes in the whole backlog.
		group   string
	}{
		"no provider, steady traffic":     {fault: (*rig).loseProvider, gap: 200 * time.Millisecond},
		"no provider, burst with tenants": {fault: (*rig).loseProvider, tenants: 3},
		"no store, FIFO":                  {fault: (*rig).loseStore, group: "g"},
		"old region":                      {fault: (*rig).loseWrites, gap: 200 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			onSharedQueue(t, func(t *testing.T, r *rig) {
				if c.tenants > 0 {
					r.Config.Tenant = consumer.TenantAttribute("Tenant")
				}
				unhealthy := r.neighbor()
				unhealthy.Source = slowPolls{r.Queue}
				c.fault(unhealthy)
				w := unhealthy.Start()
				defer w.Stop()
				const sent = 60
				for i := range sent {
					r.Queue.Send(inGroup(c.group, numbered(i, c.tenants)))
					elapse(c.gap)
				}
				if elapse(time.Second); w.Health().Held == 0 {
					t.Error("the unhealthy worker holds nothing")
				}
				r.Work(3 * time.Minute)
				r.WantEmpty()
				if ran := r.Order(); len(ran) != sent || c.group != "" && !slices.IsSorted(ran) {
					t.Errorf("the healthy worker ran %q, want each once, and a group in its order", ran)
				}
			})
		})
	}
}

func TestWorkerWithoutItsStoreHandsBackAMessageThatItNeverTried(t *testing.T) {
	onSharedQueue(t, func(t *testing.T, r *rig) {
		r.loseStore()
		r.Queue.Faults.Late = func() []*queue.Message {
			r.SendMany("late", 1)
			late, _, _ := r.Queue.Take(1)
			return late
		}
		r.SendMany("k", 1)
		defer r.Start().Stop()
		if elapse(30 * time.Second); !r.First("m-late0").HandedBack || r.Store.CallsFor("late0") != 0 {
			t.Errorf("got %+v, want it handed back untried", r.First("m-late0"))
		}
	})
}

func TestLowReceiveLimitKeepsARefusedMessageInItsWorker(t *testing.T) {
	onSharedQueue(t, func(_ *testing.T, r *rig) {
		r.Source = shared{r.Queue, 5}
		r.loseProvider()
		r.SendMany("k", 1)
		r.Work(2 * time.Hour)
		r.wantDeliveries(1)
	})
}

func reportsOutage(w *workertest.Worker) bool {
	h := w.Health()
	return h.ProviderErr != nil || h.StoreErr != nil
}

func TestOutageLastsUntilAMinuteAfterItsLastMessageHasLeft(t *testing.T) {
	for _, fault := range []func(*rig){(*rig).loseProvider, (*rig).loseWrites} {
		onSharedQueue(t, func(t *testing.T, r *rig) {
			unhealthy := r.neighbor()
			unhealthy.Source = slowPolls{r.Queue}
			fault(unhealthy)
			r.SendMany("k", 1)
			w := unhealthy.Start()
			defer w.Stop()
			elapse(30 * time.Second)
			for range 180 {
				if elapse(time.Second); !reportsOutage(w) {
					t.Fatalf("the outage has a gap after %d hold times", r.Queue.Count("nack"))
				}
			}
			defer r.Start().Stop()
			for i := 0; i < 600 && r.Queue.Left() > 0; i++ {
				elapse(time.Second)
			}
			if elapse(58 * time.Second); !reportsOutage(w) {
				t.Error("the outage has ended within a minute")
			}
			if elapse(8 * time.Second); reportsOutage(w) {
				t.Error("the outage goes on without a message")
			}
		})
	}
}

func TestNextWorkerReportsAnOutageAlthoughRetryAfterAllowsItOneTry(t *testing.T) {
	onSharedQueue(t, func(t *testing.T, r *rig) {
		r.Handle = workertest.Fails(dedupe.RetryAfter(errRefused, 2*time.Minute))
		r.SendMany("k", 1)
		r.redeliver()
		w := r.Start()
		defer w.Stop()
		if elapse(30 * time.Second); !reportsOutage(w) {
			t.Error("the worker reports no outage, so the alert would have a gap")
		}
	})
}

func TestNoTimerOutlivesAStopAfterAHoldTime(t *testing.T) {
	onSharedQueue(t, func(t *testing.T, r *rig) {
		r.loseStore()
		r.SendMany("k", 1)
		w := r.Start()
		elapse(30 * time.Second)
		if took := w.Stop(); took > time.Second || !r.First("m-k0").HandedBack {
			t.Errorf("the stop took %v after %+v, want no wait for a message that went back", took, r.First("m-k0"))
		}
		before := worker.Events.Load()
		if elapse(5 * time.Minute); worker.Events.Load() != before {
			t.Error("the monitor has run after the stop")
		}
	})
}

func TestRedeliveryBeforeTheNackReturnsCostsNoSecondReceive(t *testing.T) {
	for name, msgs := range map[string][]queue.Message{
		"standard": grouped("", "a"), "FIFO": grouped("g", "a"), "FIFO with followers": grouped("g", "a", "b", "c"),
	} {
		t.Run(name, func(t *testing.T) {
			onSharedQueue(t, func(t *testing.T, r *rig) {
				r.Queue.Faults.NackTakes = 100 * time.Millisecond
				o := r.Outage(5 * time.Minute)
				r.Queue.Send(msgs...)
				defer r.Start().Stop()
				o.WantRecovery(len(msgs), 150)
				r.wantNacksOnlyAfterHoldTimes()
				if nacks := r.Queue.Count("nack"); nacks == 0 || !slices.IsSorted(o.Paid) {
					t.Errorf("paid %q after %d nacks, want the order kept over several hold times", o.Paid, nacks)
				}
			})
		})
	}
}
