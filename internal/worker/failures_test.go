package worker_test

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
)

func TestFailingWidelyNeedsSeveralKeysAndTenants(t *testing.T) {
	for name, c := range map[string]struct {
		fault         func(*rig)
		keys, tenants int
		want          bool
	}{
		"three keys":          {(*rig).loseProvider, 3, 0, true},
		"two keys":            {(*rig).loseProvider, 2, 0, false},
		"two tenants":         {(*rig).loseProvider, 3, 2, true},
		"one tenant":          {(*rig).loseProvider, 9, 1, false},
		"one tenant's writes": {(*rig).loseWrites, 9, 1, false},
		"no store":            {(*rig).loseStore, 1, 1, true},
	} {
		inBubble(t, func(t *testing.T, r *rig) {
			c.fault(r)
			if c.tenants > 0 {
				r.Config.Tenant = consumer.TenantAttribute("Tenant")
			}
			for i := range c.keys {
				r.Queue.Send(numbered(i, c.tenants))
			}
			w := r.Start()
			defer w.Stop()
			if elapse(6 * time.Minute); w.Health().FailingWidely != c.want {
				t.Errorf("%s: got %t", name, !c.want)
			}
		})
	}
}

func TestFailingWidelyEndsWithASuccessOrAfterFiveMinutes(t *testing.T) {
	for successes, after := range []time.Duration{5 * time.Minute, time.Second} {
		inBubble(t, func(t *testing.T, r *rig) {
			r.answer("bad", 0, dedupe.Permanent(errPlain))
			r.SendMany("bad", 3)
			w := r.Start()
			defer w.Stop()
			if elapse(time.Second); !w.Health().FailingWidely {
				t.Error("three failed keys are not reported")
			}
			r.SendMany("good", successes)
			if elapse(after); w.Health().FailingWidely {
				t.Errorf("they are still reported after %v and %d successes", after, successes)
			}
		})
	}
}
