package worker_test

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
)

func TestFailingWidelyNeedsSeveralKeysAndTenants(t *testing.T) {
	for name, c := range map[string]struct {
		fault         func(*harness)
		keys, tenants int
		want          bool
	}{
		"three keys":          {(*harness).failProvider, 3, 0, true},
		"two keys":            {(*harness).failProvider, 2, 0, false},
		"two tenants":         {(*harness).failProvider, 3, 2, true},
		"one tenant":          {(*harness).failProvider, 9, 1, false},
		"one tenant's writes": {(*harness).failWrites, 9, 1, false},
		"no store":            {(*harness).failStore, 1, 1, true},
	} {
		inBubble(t, func(t *testing.T, h *harness) {
			c.fault(h)
			if c.tenants > 0 {
				h.Config.Tenant = consumer.TenantAttribute("Tenant")
			}
			for i := range c.keys {
				h.Queue.Send(numbered(i, c.tenants))
			}
			w := h.StartWorker()
			defer w.Stop()
			if elapse(6 * time.Minute); w.Health().FailingWidely != c.want {
				t.Errorf("%s: unexpected FailingWidely value %t", name, !c.want)
			}
		})
	}
}

func TestFailingWidelyClearsOnSuccessOrAfterFiveMinutes(t *testing.T) {
	for successes, after := range []time.Duration{5 * time.Minute, time.Second} {
		inBubble(t, func(t *testing.T, h *harness) {
			h.respondWith("bad", 0, dedupe.Permanent(errPlain))
			h.SendMany("bad", 3)
			w := h.StartWorker()
			defer w.Stop()
			if elapse(time.Second); !w.Health().FailingWidely {
				t.Error("FailingWidely is false after three keys failed")
			}
			h.SendMany("good", successes)
			if elapse(after); w.Health().FailingWidely {
				t.Errorf("FailingWidely is still true after %v and %d successes", after, successes)
			}
		})
	}
}
