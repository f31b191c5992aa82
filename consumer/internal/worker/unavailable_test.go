package worker_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
)

var errUnavailable = dedupe.Unavailable(errPlain)

// denyRecords makes the store reject the keys with a prefix.
func (h *harness) denyRecords(prefix string) {
	h.Store.SetHooks(func(_, id string, _ store.Record) error {
		if strings.HasPrefix(id, prefix) {
			return errBroken
		}
		return nil
	}, nil)
}

func TestHealthyWorkWaitsAFifthOfASecondForEachUnavailableMessage(t *testing.T) {
	basetest.SkipIfShort(t)
	for _, rejecter := range []string{"provider", "store"} {
		for _, tenants := range []int{0, 1, 2} {
			t.Run(fmt.Sprint(rejecter, ", tenants: ", tenants), func(t *testing.T) {
				inCostlyBubble(t, func(t *testing.T, h *harness) {
					if h.StartProviderOutage(0); rejecter == "store" {
						h.denyRecords("bad")
					}
					if tenants > 0 {
						h.Config.Tenant = consumer.TenantAttribute("Tenant")
					}
					for tenant := range max(tenants, 1) {
						h.SendMany(fmt.Sprint("bad", tenant, "-"), 300/max(tenants, 1))
					}
					h.SendMany("good", 1)
					h.RunWorkerFor(time.Minute)
					h.WantRuns("good0", 1)
				})
			})
		}
	}
}

func TestQuickUnavailableErrorsDoNotSlowDownSlowSuccesses(t *testing.T) {
	for _, tenants := range [][]string{{"ash", "elm", "ash", "oak"}, {"ash"}} {
		inBubble(t, func(t *testing.T, h *harness) {
			h.Config.Tenant = consumer.TenantAttribute("Tenant")
			h.respondWith("good", 3*time.Second, nil)
			h.respondWith("bad", 0, errUnavailable)
			for i := range 320 {
				h.Queue.Send(workertest.TenantMessage(tenants[i%len(tenants)],
					fmt.Sprint([]string{"good", "bad"}[i%2], i)))
			}
			h.RunWorkerFor(33 * time.Second) // Alone, the healthy messages need 30 s.
			for i := 0; i < 320; i += 2 {
				h.WantRuns(fmt.Sprint("good", i), 1)
			}
		})
	}
}

func TestWorkerWithOneScopeReceivesNoFasterThanItTries(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.StartProviderOutage(0)
		h.SendMany("bad", 500)
		w := h.StartWorker()
		defer w.Stop()
		if elapse(10 * time.Second); w.Health().InFlight > 48+5*10+26 {
			t.Errorf("%d messages are held, want a burst, five a second and the usual 26", w.Health().InFlight)
		}
	})
}

func TestTenantThatFailsAloneStillGetsItsHealthyMessagesDone(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Config.Tenant = consumer.TenantAttribute("Tenant")
		h.StartProviderOutage(0)
		// On a shared queue, a message keeps its place in line only for its hold time, which can be as short as 7.5 s.
		good := h.ifShared(75, 100)
		for i := range 200 {
			kind := map[bool]string{true: "good", false: "bad"}[i == good]
			h.Queue.Send(workertest.TenantMessage("ash", fmt.Sprint(kind, i)))
		}
		h.RunWorkerFor(40 * time.Second)
		h.WantRuns(fmt.Sprint("good", good), 1)
	})
}

func TestOneHiccupDoesNotSpreadATenantsOutage(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Config.Tenant = consumer.TenantAttribute("Tenant")
		h.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
			elapse(100 * time.Millisecond)
			if k := op.Key(); k.Tenant == "bad" || k.Tenant == "unlucky" && h.RunCount(k.ID) == 1 {
				return "", errUnavailable
			}
			return "done", nil
		}
		h.SendMany("unlucky", 1)
		h.SendMany("bad", 600)
		h.SendMany("good", 1)
		h.RunWorkerFor(30 * time.Second)
		h.WantRuns("unlucky0", 2)
		h.WantRuns("good0", 1)
	})
}

func TestMemoryLimitCountsAttributes(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.StartProviderOutage(0)
		h.Config.Tenant = consumer.TenantAttribute("Tenant")
		h.sendLarge("bad", 100)
		w := h.StartWorker()
		defer w.Stop()
		if elapse(10 * time.Second); w.Health().InFlight > 26+32 {
			t.Errorf("got %d held messages of 1 MiB, want the usual 26 and 32 MiB", w.Health().InFlight)
		}
	})
}

func TestPanickingHeadHoldsItsGroupOnlyUntilItsLastDelivery(t *testing.T) {
	for _, unavailable := range []int{0, 10} { // They belong to another tenant.
		onSharedQueue(t, func(t *testing.T, h *harness) {
			h.Queue.MaxReceives, h.Queue.Visibility = 5, 30*time.Second
			h.Config.Dedupe.MaxAttempts = 0
			h.Config.Tenant = consumer.TenantFunc(func(m *queue.Message) (string, error) { return m.ID[:4], nil })
			h.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
				if op.Key().ID == "broken" {
					panic("index out of range")
				}
				return "done", nil
			}
			h.respondWith("bad", 0, errUnavailable)
			h.SendMany("bad", unavailable)
			defer h.StartWorker().Stop()
			elapse(time.Second)
			h.Queue.Send(grouped("g", "broken", "next")...)
			elapse(50 * time.Minute)
			h.WantDeadLetter("m-broken", deadletter.Exhausted)
			h.WantRuns("next", 1)
		})
	}
}

// Sixty operations need 180 writes. The table takes four a second, so 45 s would do.
func TestThrottledTableNeedsAtMostTwiceTheTime(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.StartProviderOutage(0) // It fails the test if an attempt is lost.
		tokens, last := 0.0, time.Now()
		h.Store.SetHooks(func(call, _ string, _ store.Record) error {
			if call == "load" {
				return nil
			}
			if tokens, last = min(tokens+4*time.Since(last).Seconds(), 4), time.Now(); tokens < 1 {
				return errBroken
			}
			tokens--
			return nil
		}, nil)
		h.SendMany("k", 60)
		for range 3 {
			defer h.StartWorker().Stop()
		}
		elapse(90 * time.Second)
		h.WantQueueEmpty()
	})
}

// sendLarge fills an empty queue with messages of which 32 fill the parked pool.
func (h *harness) sendLarge(tenant string, n int) {
	note := workertest.MessageAttribute("Note", strings.Repeat("x", 1<<20))
	h.SendMany(tenant, n)
	for _, e := range h.Queue.Entries {
		e.Message.Attributes = append(e.Message.Attributes, note)
	}
}

func (h *harness) wantDeliveries(most int) {
	h.T.Helper()
	for _, e := range h.Queue.Entries {
		if len(e.ReceiveTimes) > most {
			h.T.Fatalf("got %d deliveries of %s, want at most %d", len(e.ReceiveTimes), e.Message.ID, most)
		}
	}
}

func TestThreeHoursOfOutageWithAFullParkedPoolNeedFiveDeliveries(t *testing.T) {
	basetest.SkipIfShort(t)
	for name, tenant := range map[string]consumer.TenantSource{
		"no tenants": {}, "one": consumer.TenantAttribute("Tenant"),
	} {
		t.Run(name, func(t *testing.T) {
			onSharedQueue(t, func(t *testing.T, h *harness) {
				h.Config.Tenant, h.Queue.Visibility = tenant, 10*time.Minute
				h.Source = shared{h.Queue, 5}
				o := h.StartProviderOutage(3 * time.Hour)
				h.sendLarge("k", 100)
				defer h.StartWorker().Stop()
				elapse(3*time.Hour - time.Second)
				h.Queue.Mu.Lock()
				held := h.Queue.MaxInFlight
				h.Queue.Mu.Unlock()
				elapse(16 * time.Second)
				if paid, unavailable := o.PaidAndFailedCounts(); paid == 0 || unavailable > 1600 || held > 16+32 {
					t.Errorf("%d paid after %d failed calls, and %d were held", paid, unavailable, held)
				}
				elapse(5 * time.Minute)
				h.WantQueueEmpty()
				h.wantDeliveries(5)
			})
		})
	}
}

func TestWorkerGetsPastMorePoisonThanItCanHold(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.StartProviderOutage(0)
		h.sendLarge("bad", 60)
		h.SendMany("good", 1)
		h.RunWorkerFor(10 * time.Minute)
		h.WantRuns("good0", 1)
	})
}

// reserveFirst puts a step before the handler, and returns how often it has taken effect.
func (h *harness) reserveFirst() *atomic.Int64 {
	holds, rest := new(atomic.Int64), h.Handle
	h.Handle = func(ctx context.Context, op *dedupe.Operation, o order) (string, error) {
		reserve := func(context.Context, string) (string, error) { return fmt.Sprint(holds.Add(1)), nil }
		if _, err := dedupe.Step(ctx, op, "reserve", reserve); err != nil {
			return "", err
		}
		return rest(ctx, op, o)
	}
	return holds
}

func TestOutageLeavesNoMorePartialThanAllowed(t *testing.T) {
	basetest.SkipIfShort(t)
	for _, most := range []int{1, 30} {
		inBubble(t, func(t *testing.T, h *harness) {
			h.Config.Workers, h.Config.MaxPartial = 4, most
			o := h.StartProviderOutage(time.Hour)
			h.Config.Recovery = dedupe.SameKey(24 * time.Hour)
			holds := h.reserveFirst()
			h.respondWith("slow", time.Minute, nil) // Its success says nothing about the outage.
			h.SendMany("slow", 1)
			defer h.StartWorker().Stop()
			elapse(time.Second)
			h.SendMany("k", 100)
			if elapse(59 * time.Minute); holds.Load() < int64(most) || holds.Load() > int64(most+4) {
				t.Errorf("got %d holds, want %d and at most one for each handler", holds.Load(), most)
			}
			if o.WantRecovery(100, 900); holds.Load() != 100 {
				t.Errorf("got %d holds in all, want 100", holds.Load())
			}
			h.wantNacksOnlyAfterHoldTimes()
			h.wantDeliveries(h.ifShared(20, 1))
		})
	}
}

func TestPartialLimitCountsAcrossTenants(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Config.Workers, h.Config.MaxPartial, h.Config.Tenant = 1, 5, consumer.TenantAttribute("Tenant")
		o := h.StartProviderOutage(10 * time.Minute)
		h.Config.Recovery = dedupe.SameKey(24 * time.Hour)
		holds := h.reserveFirst()
		for tenant := range 50 {
			h.SendMany(fmt.Sprint("t", tenant, "-"), 1)
		}
		w := h.StartWorker()
		defer w.Stop()
		if elapse(9 * time.Minute); holds.Load() != 5 {
			t.Errorf("got %d holds, want 5", holds.Load())
		}
		if held := w.Health().InFlight; held > 5+11 {
			t.Errorf("got %d held messages, want only the usual 11 beside the partially completed ones", held)
		}
		o.WantRecovery(50, 400)
	})
}

func TestLongRetryAfterKeepsThePartialLimit(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Config.Workers, h.Config.MaxPartial, h.Config.Recovery = 1, 5, dedupe.SameKey(24*time.Hour)
		h.respondWith("k", 0, dedupe.RetryAfter(errUnavailable, 2*time.Hour))
		holds := h.reserveFirst()
		h.SendMany("k", 50)
		h.RunWorkerFor(90 * time.Minute)
		h.WantRuns("k0", 1)
		if holds.Load() != 5 {
			t.Errorf("got %d holds, want 5", holds.Load())
		}
	})
}

func TestPartialLimitEndsWithItsLastOperation(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Config.Workers, h.Config.MaxPartial, h.Config.Tenant = 1, 1, consumer.TenantAttribute("Tenant")
		h.Config.Recovery = dedupe.SameKey(24 * time.Hour)
		h.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
			responses := map[int]error{1: errUnavailable, 2: dedupe.Permanent(errPlain)}
			if op.Key().ID == "k0" {
				return "", responses[h.RunCount("k0")]
			}
			return "done", nil
		}
		h.reserveFirst()
		h.SendMany("k", 3)
		h.RunWorkerFor(time.Minute)
		h.WantRuns("k2", 1)
	})
}

func TestEachMessageThatIsAlwaysUnavailableAddsAtMostOneProbeInterval(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		o := h.StartProviderOutage(30 * time.Minute)
		h.SendMany("bad", 10)
		h.SendMany("k", 1)
		defer h.StartWorker().Stop()
		// After its hold time, the healthy message loses its place in line, and a bad one gets an early second try.
		laps := h.ifShared(4, 1)
		elapse(30*time.Minute + time.Duration(laps)*11*15*time.Second)
		if paid, _ := o.PaidAndFailedCounts(); paid != 1 {
			t.Error("nothing is paid after the outage")
		}
	})
}

func TestOneSuccessInAnOutageCostsFewDeliveries(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.Config.Workers = 1
		h.respondWith("k", 0, errUnavailable)
		h.SendMany("k", 200)
		defer h.StartWorker().Stop()
		elapse(time.Minute)
		h.SendMany("lucky", 1)
		elapse(time.Minute)
		if h.Queue.Shared {
			h.wantNacksOnlyAfterHoldTimes()
		} else if h.Queue.CallCount("nack") > 10 {
			t.Errorf("got %d nacks, want at most 10", h.Queue.CallCount("nack"))
		}
	})
}

func TestOtherWorkersShareWhatAnOutageHasLeft(t *testing.T) {
	onSharedQueue(t, func(t *testing.T, h *harness) {
		h.Config.Workers, h.Source = 1, shared{h.Queue, 5}
		back := time.Now().Add(time.Minute)
		h.Handle = func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
			if time.Now().Before(back) {
				return "", errUnavailable
			}
			return "done", wait(ctx, 20*time.Second)
		}
		h.SendMany("k", 100)
		defer h.StartWorker().Stop()
		elapse(time.Minute)
		h.Config.Workers = 100
		defer h.StartWorker().Stop()
		elapse(8 * time.Minute) // Alone, the first worker needs 33 minutes.
		h.WantQueueEmpty()
		h.wantDeliveries(2)
	})
}

func TestHealthSaysSinceWhenNothingSucceeds(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.respondWith("bad", 0, errPlain)
		h.SendMany("good", 1)
		w := h.StartWorker()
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
		h.SendMany("bad", 1)
		want("a failure", began)
		h.SendMany("good", 1)
		want("a duplicate", began)
		elapse(20 * time.Minute)
		want("a quiet time", time.Time{})
		began = time.Now().Add(150 * time.Millisecond) // A claim has three tries.
		h.Store.FailAllCalls(errBroken)
		h.SendMany("k", 1)
		elapse(time.Hour)
		want("an hour without the store", began)
		h.Store.FailAllCalls(nil)
		elapse(20 * time.Second)
		want("the recovery", time.Time{})
	})
}
