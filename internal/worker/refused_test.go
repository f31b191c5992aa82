package worker_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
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
	for _, refuser := range []string{"provider", "store"} {
		for _, tenants := range []int{0, 1, 2} {
			t.Run(fmt.Sprint(refuser, ", tenants: ", tenants), func(t *testing.T) {
				inBubble(t, func(t *testing.T, r *rig) {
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
		for i := range 200 {
			kind := map[bool]string{true: "good", false: "bad"}[i == 100]
			r.Queue.Send(workertest.OfTenant("ash", fmt.Sprint(kind, i)))
		}
		r.Work(40 * time.Second)
		r.WantRuns("good100", 1)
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
