package worker_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/deadletter"
)

func TestOutageWithABacklogCostsFewCalls(t *testing.T) {
	for name, tenant := range map[string]consumer.Tenant{"no tenants": {}, "two": consumer.TenantAttribute("Tenant")} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				r.Config.Tenant, r.Queue.Visibility = tenant, 10*time.Minute
				o := r.Outage(time.Hour)
				r.SendMany("a", 5)
				r.SendMany("b", 595)
				defer r.Start().Stop()
				elapse(time.Hour + 20*time.Minute)
				if paid, refused := o.Counts(); paid != 600 || refused > 4000 { // Five a second would be 18,000.
					t.Errorf("%d paid after %d refused calls", paid, refused)
				}
			})
		})
	}
}

func TestPoisonedMessageStopsNobodyAndEndsAsADeadLetterAfterADay(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Outage(0)
		r.Config.Ledger.AttemptBound, r.Config.Workers, r.Queue.Visibility = 3, 1, time.Hour
		r.SendMany("bad", 1)
		defer r.Start().Stop()
		for i := range 20 {
			elapse(time.Minute + 100*time.Millisecond)
			r.Queue.Send(message(fmt.Sprint("k", i), `{}`))
			elapse(time.Millisecond)
			r.WantRuns(fmt.Sprint("k", i), 1)
		}
		if elapse(23 * time.Hour); r.Queue.Count("nack") > 0 {
			t.Errorf("got %d nacks within a day, want none", r.Queue.Count("nack"))
		}
		elapse(time.Hour)
		r.WantDead("m-bad0", deadletter.Exhausted)
	})
}

func TestFailingTenantStopsNoOtherTenant(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		o := r.Outage(0)
		r.Config.Tenant = consumer.TenantAttribute("Tenant")
		r.SendMany("bad", 600)
		defer r.Start().Stop()
		elapse(time.Minute)
		if _, refused := o.Counts(); refused > 2*48+10*60 { // a burst for each line, and ten a second
			t.Errorf("got %d calls for the failing tenant, want at most ten a second", refused)
		}
		r.SendMany("good", 20)
		elapse(time.Second)
		if paid, _ := o.Counts(); paid != 20 {
			t.Errorf("got %d payments of the other tenant after a second, want 20", paid)
		}
	})
}

// Without tenants, many poisoned messages in a row look like an outage. The probes must still get past them.
func TestWorkerGetsPastPoisonedMessages(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Outage(0)
		r.SendMany("bad", 40)
		r.SendMany("good", 1)
		r.Work(10 * time.Minute)
		r.WantRuns("good0", 1)
	})
}

func TestOneReasonEndingDoesNotEndAnother(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		o := r.Outage(2 * time.Minute)
		r.SendMany("k", 30)
		w := r.Start()
		defer w.Stop()
		elapse(time.Minute)
		r.Store.Fail(errBroken)
		elapse(30 * time.Second)
		w.Pause()
		r.Store.Fail(nil)
		elapse(5 * time.Minute)
		if paid, _ := o.Counts(); paid != 0 || w.Health().Held != 0 {
			t.Errorf("got %d payments in a pause, and %+v", paid, w.Health())
		}
		w.Resume()
		elapse(time.Second)
		r.WantEmpty()
	})
}
