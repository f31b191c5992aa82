package consumer_test

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
)

// outage is a provider that refuses every call for a time, and calls for keys that begin with "bad" for ever.
type outage struct {
	r     *rig
	until time.Time

	mu      sync.Mutex
	refused int
	paid    []string
}

func (r *rig) outage(lasts time.Duration) *outage {
	o := &outage{r: r, until: time.Now().Add(lasts)}
	r.cfg.OnAbandoned, r.cfg.Ledger.AttemptBound = dedupe.RerunUnlessBegun, 0
	r.handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
		if _, err := op.Begin(ctx, "pay"); err != nil {
			return "", err
		}
		o.mu.Lock()
		defer o.mu.Unlock()
		if time.Now().Before(o.until) || strings.HasPrefix(op.Key().ID, "bad") {
			o.refused++
			return "", dedupe.Unavailable(errPlain)
		}
		if op.Attempt() != 1 {
			r.t.Errorf("%s is paid in attempt %d, want 1", op.Key().ID, op.Attempt())
		}
		o.paid = append(o.paid, op.Key().ID)
		return "done", nil
	}
	return o
}

// wantRecovery waits for the end of the outage. Work must go on within 15 s, and be done soon after.
func (o *outage) wantRecovery(payments, mostCalls int) {
	o.r.t.Helper()
	elapse(time.Until(o.until) + 15*time.Second)
	if paid, _ := o.counts(); paid == 0 {
		o.r.t.Error("nothing is paid 15 s after the outage")
	}
	elapse(time.Minute)
	if paid, refused := o.counts(); paid != payments || refused > mostCalls {
		o.r.t.Errorf("got %d payments after %d refused calls, want %d after at most %d",
			paid, refused, payments, mostCalls)
	}
}

func (o *outage) counts() (paid, refused int) {
	synctest.Wait()
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.paid), o.refused
}

func (r *rig) sendMany(prefix string, n int) {
	for i := range n {
		switch key := fmt.Sprint(prefix, i); {
		case r.cloud != nil:
			r.cloud.keyed(key, `{}`)
		case r.cfg.Tenant == consumer.Tenant{}:
			r.queue.send(message(key, `{"amount":1}`))
		default:
			r.queue.send(ofTenant(prefix, key))
		}
	}
}

func TestOutageWithABacklogCostsFewCallsAndBoundedMemory(t *testing.T) {
	for name, tenant := range map[string]consumer.Tenant{"no tenants": {}, "two": consumer.TenantAttribute("Tenant")} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				r.cfg.Tenant, r.queue.visibility = tenant, 10*time.Minute
				o := r.outage(time.Hour)
				r.sendMany("a", 5)
				r.sendMany("b", 595)
				defer r.start().stop()
				elapse(time.Hour + 20*time.Minute)
				if paid, refused := o.counts(); paid != 600 || refused > 300 || r.queue.maxHeld > 26+256 {
					t.Errorf("%d paid after %d refused calls, and %d were held", paid, refused, r.queue.maxHeld)
				}
			})
		})
	}
}

func TestOutageKeepsFIFOGroupsInOrder(t *testing.T) {
	inCloud(t, func(t *testing.T, r *rig) {
		o := r.outage(time.Hour)
		r.cloud.useFIFO("300", 1) // One nack would make a dead letter.
		for g := range strings.SplitSeq("abcdefghijkl", "") {
			r.cloud.toGroup(g, g+"1", g+"2", g+"3")
		}
		defer r.start().stop()
		o.wantRecovery(36, 300)
		r.cloud.wantEmpty()
		slices.SortStableFunc(o.paid, func(a, b string) int { return cmp.Compare(a[0], b[0]) })
		if !slices.IsSorted(o.paid) {
			t.Errorf("got %v, want each group in order", o.paid)
		}
	})
}

func TestOutageOnKafkaSurvivesARebalance(t *testing.T) {
	onTopic(t, func(t *testing.T, r *rig, k *topic) {
		o := r.outage(20 * time.Minute)
		k.fill("k", 50)
		defer k.start(r).stop()
		elapse(15 * time.Minute)
		defer k.start(r).stop()
		o.wantRecovery(100, 180)
		k.wantCommitted(50)
	})
}

func TestPoisonedMessageStopsNobodyAndEndsAsADeadLetter(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.outage(0)
		r.cfg.Ledger.AttemptBound, r.cfg.Workers = 3, 1
		r.sendMany("bad", 1)
		defer r.start().stop()
		for i := range 20 {
			elapse(time.Minute + 100*time.Millisecond)
			r.queue.send(message(fmt.Sprint("k", i), `{}`))
			elapse(time.Millisecond)
			r.wantRuns(fmt.Sprint("k", i), 1)
		}
		r.wantDead("m-bad0", deadletter.Exhausted)
	})
}

func TestFailingTenantStopsNoOtherTenant(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		o := r.outage(0)
		r.cfg.Tenant = consumer.TenantAttribute("Tenant")
		r.sendMany("bad", 600)
		defer r.start().stop()
		elapse(time.Minute)
		if _, refused := o.counts(); refused > 40 {
			t.Errorf("got %d calls for the failing tenant, want few", refused)
		}
		r.sendMany("good", 20)
		elapse(time.Second)
		if paid, _ := o.counts(); paid != 20 {
			t.Errorf("got %d payments of the other tenant after a second, want 20", paid)
		}
	})
}

// Without tenants, many poisoned messages in a row look like an outage. The probes must still get past them.
func TestBreakerGetsPastPoisonedMessages(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.outage(0)
		r.sendMany("bad", 40)
		r.sendMany("good", 1)
		r.work(10 * time.Minute)
		r.wantRuns("good0", 1)
	})
}

func TestOneReasonEndingDoesNotEndAnother(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		o := r.outage(2 * time.Minute)
		r.sendMany("k", 30)
		w := r.start()
		defer w.stop()
		elapse(time.Minute)
		r.store.fail(errBroken)
		elapse(30 * time.Second)
		w.Pause()
		r.store.fail(nil)
		elapse(5 * time.Minute)
		if paid, _ := o.counts(); paid != 0 || w.Health().Held != 0 {
			t.Errorf("got %d payments in a pause, and %+v", paid, w.Health())
		}
		w.Resume()
		elapse(time.Second)
		r.wantEmpty()
	})
}

func TestHandleDoesNotWaitForTheProvider(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.outage(time.Hour)
		r.sendMany("k", 1)
		wantDispositions(t, r.handleAll(t.Context(), r.consumer()), "nacked")
	})
}
