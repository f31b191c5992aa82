package workertest

import (
	"context"
	"strings"
	"sync"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
)

// A Handler is the function that a [Harness] calls for each message.
type Handler = func(context.Context, *dedupe.Operation, OrderPayload) (string, error)

// SlowHandler returns a handler that succeeds after d, unless its context is done first.
func SlowHandler(d time.Duration) Handler {
	return func(ctx context.Context, _ *dedupe.Operation, _ OrderPayload) (string, error) {
		return "done", SleepContext(ctx, d)
	}
}

// HandlerHangingFor returns a handler that ignores its context, and succeeds after d.
func HandlerHangingFor(d time.Duration) Handler {
	return func(context.Context, *dedupe.Operation, OrderPayload) (string, error) {
		AdvanceFakeTime(d)
		return "done", nil
	}
}

// HandlerFailingWith returns a handler that always returns err.
func HandlerFailingWith(err error) Handler {
	return func(context.Context, *dedupe.Operation, OrderPayload) (string, error) { return "", err }
}

// SingleStepHandler returns a handler that runs h as its only step, "pay".
func SingleStepHandler(h Handler) Handler {
	return func(ctx context.Context, op *dedupe.Operation, o OrderPayload) (string, error) {
		return dedupe.Step(ctx, op, "pay", func(ctx context.Context, _ string) (string, error) { return h(ctx, op, o) })
	}
}

// CallOrStep returns consumer.Call(f). Under AtLeastOnce, which a Call rejects, it returns a handler that runs f as its
// only step instead.
func CallOrStep[T any](
	recovery dedupe.Recovery, f func(ctx context.Context, downstreamKey string, v T) (string, error),
) consumer.Handler {
	if policy := engine.RecoveryPolicyOf(recovery); policy.Mode != store.Rerun || policy.NeedsSteps {
		return consumer.Call(f)
	}
	return consumer.JSON(func(ctx context.Context, op *dedupe.Operation, v T) (string, error) {
		return dedupe.Step(ctx, op, op.Key().Operation, func(ctx context.Context, key string) (string, error) {
			return f(ctx, key, v)
		})
	})
}

// ProviderWithOutage is a fake provider with a temporary outage. Calls for keys that begin with "bad" continue to fail
// after the outage ends.
type ProviderWithOutage struct {
	harness   *Harness
	outageEnd time.Time

	mu          sync.Mutex
	unavailable int
	Paid        []string
}

// StartProviderOutage installs a handler whose provider is unavailable for the given duration.
func (h *Harness) StartProviderOutage(lasts time.Duration) *ProviderWithOutage {
	o := &ProviderWithOutage{harness: h, outageEnd: time.Now().Add(lasts)}
	h.Config.Recovery = dedupetest.RecoveryWithoutLookups()
	h.Config.Dedupe.MaxAttempts = 0 // Use the library's default instead of the harness's limit.
	pay := func(op *dedupe.Operation) (string, error) {
		o.mu.Lock()
		defer o.mu.Unlock()
		if time.Now().Before(o.outageEnd) || strings.HasPrefix(op.Key().ID, "bad") {
			o.unavailable++
			return "", dedupe.Unavailable(ErrUnclassified)
		}
		if op.Attempt() != 1 {
			h.T.Errorf("%s was paid on attempt %d, want 1", op.Key().ID, op.Attempt())
		}
		o.Paid = append(o.Paid, op.Key().ID)
		return "done", nil
	}
	h.Handle = func(ctx context.Context, op *dedupe.Operation, _ OrderPayload) (string, error) {
		return dedupe.Step(ctx, op, "pay", func(context.Context, string) (string, error) { return pay(op) })
	}
	return o
}

// WantRecovery waits for the outage to end, then checks that payments resume within 15 seconds and finish within
// another minute. At most maxCalls provider calls may have failed.
func (o *ProviderWithOutage) WantRecovery(payments, maxCalls int) {
	o.harness.T.Helper()
	AdvanceFakeTime(time.Until(o.outageEnd) + 15*time.Second)
	if paid, _ := o.PaidAndFailedCounts(); paid == 0 {
		o.harness.T.Error("no payment was made within 15s after the outage ended")
	}
	AdvanceFakeTime(time.Minute)
	if paid, unavailable := o.PaidAndFailedCounts(); paid != payments || unavailable > maxCalls {
		o.harness.T.Errorf("got %d payments after %d failed calls, want %d after at most %d",
			paid, unavailable, payments, maxCalls)
	}
}

// PaidAndFailedCounts returns the number of payments and the number of failed provider calls.
func (o *ProviderWithOutage) PaidAndFailedCounts() (paid, unavailable int) {
	synctest.Wait()
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.Paid), o.unavailable
}

// LongStopTimeout is the time allowed for recording an outcome during shutdown in tests that inject random failures.
// With the default of five seconds, every retry could fail, and the next worker would legitimately repeat the work.
const LongStopTimeout = time.Minute

// UseLookup configures find as the lookup function for the step in [SingleStepHandler]. The worker calls it 30 seconds
// after the lease ends, and believes "not found" at once.
func (h *Harness) UseLookup(find reconcile.LookupFunc) {
	const maxLatency = 10 * time.Second // MaxClockSkew adds 20 s.
	h.Config.Recovery = reconcile.Lookup(maxLatency, reconcile.Step("pay", find)).WithMaxSearchLag(0)
	dedupetest.EngineTimeoutsOf(&h.Config.Dedupe).ScanSegments = 2 // The table is small.
}

// FixedLookup returns a lookup function that always returns the same result.
func FixedLookup(found bool, err error) reconcile.LookupFunc {
	return func(context.Context, reconcile.Query) (string, bool, error) { return "found", found, err }
}
