package worker_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

var errRefused = dedupe.Unavailable(errPlain)

// denyRecords makes the store refuse the keys with a prefix.
func (r *rig) denyRecords(prefix string) {
	r.Store.Script(func(_, id string, _ store.Record) error {
		if strings.HasPrefix(id, prefix) {
			return errBroken
		}
		return nil
	}, nil)
}

func TestHealthyWorkWaitsAFifthOfASecondForEachRefusedMessage(t *testing.T) {
	basetest.SkipIfShort(t)
	for _, refuser := range []string{"provider", "store"} {
		for _, tenants := range []int{0, 1, 2} {
			t.Run(fmt.Sprint(refuser, ", tenants: ", tenants), func(t *testing.T) {
				inCostlyBubble(t, func(t *testing.T, r *rig) {
					if r.Outage(0); refuser == "store" {
						r.denyRecords("bad")
					}
					if tenants > 0 {
						r.Config.Tenant = consumer.TenantAttribute("Tenant")
					}
					for tenant := range max(tenants, 1) {
						r.SendMany(fmt.Sprint("bad", tenant, "-"), 300/max(tenants, 1))
					}
					r.SendMany("good", 1)
					r.Work(time.Minute)
					r.WantRuns("good0", 1)
				})
			})
		}
	}
}

func TestQuickRefusalsDoNotSlowDownSlowSuccesses(t *testing.T) {
	for _, tenants := range [][]string{{"ash", "elm", "ash", "oak"}, {"ash"}} {
		inBubble(t, func(t *testing.T, r *rig) {
			r.Config.Tenant = consumer.TenantAttribute("Tenant")
			r.answer("good", 3*time.Second, nil)
			r.answer("bad", 0, errRefused)
			for i := range 320 {
				r.Queue.Send(workertest.OfTenant(tenants[i%len(tenants)], fmt.Sprint([]string{"good", "bad"}[i%2], i)))
			}
			r.Work(33 * time.Second) // Alone, the healthy messages need 30 s.
			for i := 0; i < 320; i += 2 {
				r.WantRuns(fmt.Sprint("good", i), 1)
			}
		})
	}
}

func TestWorkerWithOneClassReceivesNoFasterThanItTries(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Outage(0)
		r.SendMany("bad", 500)
		w := r.Start()
		defer w.Stop()
		if elapse(10 * time.Second); w.Health().Held > 48+5*10+26 {
			t.Errorf("%d messages are held, want a burst, five a second and the usual 26", w.Health().Held)
		}
	})
}

func TestTenantThatFailsAloneStillGetsItsHealthyMessagesDone(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Config.Tenant = consumer.TenantAttribute("Tenant")
		r.Outage(0)
		// On a shared queue, a message keeps its place in line only for its hold time, which can be as short as 7.5 s.
		good := r.ifShared(75, 100)
		for i := range 200 {
			kind := map[bool]string{true: "good", false: "bad"}[i == good]
			r.Queue.Send(workertest.OfTenant("ash", fmt.Sprint(kind, i)))
		}
		r.Work(40 * time.Second)
		r.WantRuns(fmt.Sprint("good", good), 1)
	})
}

func TestOneHiccupDoesNotSpreadATenantsOutage(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Config.Tenant = consumer.TenantAttribute("Tenant")
		r.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
			elapse(100 * time.Millisecond)
			if k := op.Key(); k.Tenant == "bad" || k.Tenant == "unlucky" && r.Ran(k.ID) == 1 {
				return "", errRefused
			}
			return "done", nil
		}
		r.SendMany("unlucky", 1)
		r.SendMany("bad", 600)
		r.SendMany("good", 1)
		r.Work(30 * time.Second)
		r.WantRuns("unlucky0", 2)
		r.WantRuns("good0", 1)
	})
}

func TestMemoryLimitCountsAttributes(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Outage(0)
		r.Config.Tenant = consumer.TenantAttribute("Tenant")
		r.sendLarge("bad", 100)
		w := r.Start()
		defer w.Stop()
		if elapse(10 * time.Second); w.Health().Held > 26+32 {
			t.Errorf("got %d held messages of 1 MiB, want the usual 26 and 32 MiB", w.Health().Held)
		}
	})
}

func TestPanickingHeadIsDeadLetteredWithinHalfAnHour(t *testing.T) {
	for _, refused := range []int{0, 10} { // They belong to another tenant.
		inBubble(t, func(t *testing.T, r *rig) {
			r.Config.Ledger.AttemptBound = 0
			r.Config.Tenant = consumer.TenantFunc(func(m *queue.Message) (string, error) { return m.ID[:4], nil })
			r.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
				if op.Key().ID == "broken" {
					panic("index out of range")
				}
				return "done", nil
			}
			r.answer("bad", 0, errRefused)
			r.SendMany("bad", refused)
			defer r.Start().Stop()
			elapse(time.Second)
			r.Queue.Send(grouped("g", "broken", "next")...)
			elapse(30 * time.Minute)
			r.WantDead("m-broken", deadletter.Exhausted)
			r.WantRuns("next", 1)
		})
	}
}

// Sixty operations need 180 writes. The table takes four a second, so 45 s would do.
func TestThrottledTableNeedsAtMostTwiceTheTime(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Outage(0) // It fails the test if an attempt is lost.
		tokens, last := 0.0, time.Now()
		r.Store.Script(func(call, _ string, _ store.Record) error {
			if call == "load" {
				return nil
			}
			if tokens, last = min(tokens+4*time.Since(last).Seconds(), 4), time.Now(); tokens < 1 {
				return errBroken
			}
			tokens--
			return nil
		}, nil)
		r.SendMany("k", 60)
		for range 3 {
			defer r.Start().Stop()
		}
		elapse(90 * time.Second)
		r.WantEmpty()
	})
}

// sendLarge fills an empty queue with messages of which 32 fill the room for refused messages.
func (r *rig) sendLarge(tenant string, n int) {
	note := workertest.Attr("Note", strings.Repeat("x", 1<<20))
	r.SendMany(tenant, n)
	for _, e := range r.Queue.Entries {
		e.Message.Attributes = append(e.Message.Attributes, note)
	}
}

func (r *rig) wantDeliveries(most int) {
	r.T.Helper()
	for _, e := range r.Queue.Entries {
		if len(e.Receives) > most {
			r.T.Fatalf("got %d deliveries of %s, want at most %d", len(e.Receives), e.Message.ID, most)
		}
	}
}

func TestThreeHoursOfOutageWithAFullRoomNeedFiveDeliveries(t *testing.T) {
	basetest.SkipIfShort(t)
	for name, tenant := range map[string]consumer.Tenant{"no tenants": {}, "one": consumer.TenantAttribute("Tenant")} {
		t.Run(name, func(t *testing.T) {
			onSharedQueue(t, func(t *testing.T, r *rig) {
				r.Config.Tenant, r.Queue.Visibility = tenant, 10*time.Minute
				r.Source = shared{r.Queue, 5}
				o := r.Outage(3 * time.Hour)
				r.sendLarge("k", 100)
				defer r.Start().Stop()
				elapse(3*time.Hour - time.Second)
				r.Queue.Mu.Lock()
				held := r.Queue.MaxHeld
				r.Queue.Mu.Unlock()
				elapse(16 * time.Second)
				if paid, refused := o.Counts(); paid == 0 || refused > 1600 || held > 16+32 {
					t.Errorf("%d paid after %d refused calls, and %d were held", paid, refused, held)
				}
				elapse(5 * time.Minute)
				r.WantEmpty()
				r.wantDeliveries(5)
			})
		})
	}
}

func TestWorkerGetsPastMorePoisonThanItCanHold(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Outage(0)
		r.sendLarge("bad", 60)
		r.SendMany("good", 1)
		r.Work(10 * time.Minute)
		r.WantRuns("good0", 1)
	})
}

// reserveFirst puts a step before the handler, and returns how often it has taken effect.
func (r *rig) reserveFirst() *atomic.Int64 {
	holds, rest := new(atomic.Int64), r.Handle
	r.Handle = func(ctx context.Context, op *dedupe.Operation, o order) (string, error) {
		reserve := func(context.Context, string) (string, error) { return fmt.Sprint(holds.Add(1)), nil }
		if _, err := dedupe.Step(ctx, op, "reserve", reserve); err != nil {
			return "", err
		}
		return rest(ctx, op, o)
	}
	return holds
}

func TestOutageLeavesNoMoreHalfDoneThanAllowed(t *testing.T) {
	basetest.SkipIfShort(t)
	for _, most := range []int{1, 30} {
		inBubble(t, func(t *testing.T, r *rig) {
			r.Config.Workers, r.Config.MaxHalfDone = 4, most
			o := r.Outage(time.Hour)
			r.Config.Recovery = dedupe.SameKey(24 * time.Hour)
			holds := r.reserveFirst()
			r.answer("slow", time.Minute, nil) // Its success says nothing about the outage.
			r.SendMany("slow", 1)
			defer r.Start().Stop()
			elapse(time.Second)
			r.SendMany("k", 100)
			if elapse(59 * time.Minute); holds.Load() < int64(most) || holds.Load() > int64(most+4) {
				t.Errorf("got %d holds, want %d and at most one for each handler", holds.Load(), most)
			}
			if o.WantRecovery(100, 900); holds.Load() != 100 {
				t.Errorf("got %d holds in all, want 100", holds.Load())
			}
			r.wantNacksOnlyAfterHoldTimes()
			r.wantDeliveries(r.ifShared(20, 1))
		})
	}
}

func TestHalfDoneLimitCountsAcrossTenants(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Config.Workers, r.Config.MaxHalfDone, r.Config.Tenant = 1, 5, consumer.TenantAttribute("Tenant")
		o := r.Outage(10 * time.Minute)
		r.Config.Recovery = dedupe.SameKey(24 * time.Hour)
		holds := r.reserveFirst()
		for tenant := range 50 {
			r.SendMany(fmt.Sprint("t", tenant, "-"), 1)
		}
		w := r.Start()
		defer w.Stop()
		if elapse(9 * time.Minute); holds.Load() != 5 {
			t.Errorf("got %d holds, want 5", holds.Load())
		}
		if held := w.Health().Held; held > 5+11 {
			t.Errorf("got %d held messages, want only the usual 11 beside the half-done ones", held)
		}
		o.WantRecovery(50, 400)
	})
}

func TestLongRetryAfterKeepsTheHalfDoneLimit(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Config.Workers, r.Config.MaxHalfDone, r.Config.Recovery = 1, 5, dedupe.SameKey(24*time.Hour)
		r.answer("k", 0, dedupe.RetryAfter(errRefused, 2*time.Hour))
		holds := r.reserveFirst()
		r.SendMany("k", 50)
		r.Work(90 * time.Minute)
		r.WantRuns("k0", 1)
		if holds.Load() != 5 {
			t.Errorf("got %d holds, want 5", holds.Load())
		}
	})
}

func TestHalfDoneLimitEndsWithItsLastOperation(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Config.Workers, r.Config.MaxHalfDone, r.Config.Tenant = 1, 1, consumer.TenantAttribute("Tenant")
		r.Config.Recovery = dedupe.SameKey(24 * time.Hour)
		r.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
			answers := map[int]error{1: errRefused, 2: dedupe.Permanent(errPlain)}
			if op.Key().ID == "k0" {
				return "", answers[r.Ran("k0")]
			}
			return "done", nil
		}
		r.reserveFirst()
		r.SendMany("k", 3)
		r.Work(time.Minute)
		r.WantRuns("k2", 1)
	})
}

func TestEachMessageThatIsAlwaysRefusedAddsAtMostOneGap(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		o := r.Outage(30 * time.Minute)
		r.SendMany("bad", 10)
		r.SendMany("k", 1)
		defer r.Start().Stop()
		// After its hold time, the healthy message loses its place in line, and a bad one gets an early second try.
		laps := r.ifShared(4, 1)
		elapse(30*time.Minute + time.Duration(laps)*11*15*time.Second)
		if paid, _ := o.Counts(); paid != 1 {
			t.Error("nothing is paid after the outage")
		}
	})
}

func TestOneSuccessInAnOutageCostsFewDeliveries(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Config.Workers = 1
		r.answer("k", 0, errRefused)
		r.SendMany("k", 200)
		defer r.Start().Stop()
		elapse(time.Minute)
		r.SendMany("lucky", 1)
		elapse(time.Minute)
		if r.Queue.Shared {
			r.wantNacksOnlyAfterHoldTimes()
		} else if r.Queue.Count("nack") > 10 {
			t.Errorf("got %d nacks, want at most 10", r.Queue.Count("nack"))
		}
	})
}

func TestOtherWorkersShareWhatAnOutageHasLeft(t *testing.T) {
	onSharedQueue(t, func(t *testing.T, r *rig) {
		r.Config.Workers, r.Source = 1, shared{r.Queue, 5}
		back := time.Now().Add(time.Minute)
		r.Handle = func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
			if time.Now().Before(back) {
				return "", errRefused
			}
			return "done", wait(ctx, 20*time.Second)
		}
		r.SendMany("k", 100)
		defer r.Start().Stop()
		elapse(time.Minute)
		r.Config.Workers = 100
		defer r.Start().Stop()
		elapse(8 * time.Minute) // Alone, the first worker needs 33 minutes.
		r.WantEmpty()
		r.wantDeliveries(2)
	})
}

func TestHealthSaysSinceWhenNothingSucceeds(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.answer("bad", 0, errPlain)
		r.SendMany("good", 1)
		w := r.Start()
		defer w.Stop()
		want := func(after string, since time.Time) {
			t.Helper()
			elapse(time.Second)
			if got := w.Health().FailingSince; got.Sub(since).Abs() > time.Millisecond {
				t.Errorf("after %s: got %v, want %v", after, got, since)
			}
		}
		want("a success", time.Time{})
		began := time.Now()
		r.SendMany("bad", 1)
		want("a failure", began)
		r.SendMany("good", 1)
		want("a duplicate", began)
		elapse(20 * time.Minute)
		want("a quiet time", time.Time{})
		began = time.Now().Add(150 * time.Millisecond) // A claim has three tries.
		r.Store.Fail(errBroken)
		r.SendMany("k", 1)
		elapse(time.Hour)
		want("an hour without the store", began)
		r.Store.Fail(nil)
		elapse(20 * time.Second)
		want("the recovery", time.Time{})
	})
}
