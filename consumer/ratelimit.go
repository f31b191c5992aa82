package consumer

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/claimonce/claimonce/consumer/internal/worker"
	"github.com/claimonce/claimonce/internal/broker/retrypolicy"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

const (
	// maxRateLimitWaiters is how many rate-limited messages may wait in a worker's memory. Further ones are nacked, so
	// that one tenant's flood leaves room for the messages of others.
	maxRateLimitWaiters = 5
	// maxRateLimitWait is the longest such wait. A short wait is better than a nack, because each redelivery counts
	// toward the queue's maxReceiveCount.
	maxRateLimitWait = 10 * time.Second
)

// A TenantLimiter slows down tenants that send many new keys. Package ratelimit has one. Its methods must be safe for
// concurrent use.
type TenantLimiter interface {
	// Available reports whether the tenant may make a key now.
	Available(tenant string) bool
	// Consume counts a key that was made after Available had allowed it.
	Consume(tenant string)
	// Reserve returns how long the tenant must wait for its next key. ok says that the wait is at most atMost, and
	// that the key is counted.
	Reserve(tenant string, atMost time.Duration) (wait time.Duration, ok bool)
}

// applyRateLimit checks a message against its tenant's rate limit for new idempotency keys. If the message may not run
// yet, ok is false, and d either postpones it in memory or nacks it.
func (t *deliveryTask) applyRateLimit() (d queue.Settlement, ok bool) {
	keys, tenant := t.route.cfg.TenantLimiter, t.Event.Key.Tenant
	// RateLimited is already set if the message was postponed here before. It has waited, and its key is reserved.
	if keys == nil || t.Event.RateLimited || keys.Available(tenant) || t.hasRecord() {
		return d, true
	}
	t.Event.RateLimited = true
	wait, reserved := t.c.rateLimitWaiters.reserve(keys, tenant)
	if reserved {
		return worker.Postpone(wait), false
	}
	return t.RetryLater(retrypolicy.RateLimitedDelay(wait, t.Message.ReceiveCount)), false
}

// chargeTenantLimiter counts a claim that created a record against the limit, unless Reserve has counted it.
func (t *deliveryTask) chargeTenantLimiter(rec *store.Record) {
	// The two times are equal if this claim has created the record. A retry claims it later.
	if keys := t.route.cfg.TenantLimiter; keys != nil && !t.Event.RateLimited &&
		rec.CreatedAt.Equal(rec.Lease.ClaimedAt) {
		keys.Consume(rec.Key.Tenant)
	}
}

// hasRecord recognizes duplicates and retries, which create no key and so are not limited. It also returns true if the
// store fails, because the claim that follows knows how to handle an outage.
func (t *deliveryTask) hasRecord() bool {
	const loadTime = 5 * time.Second
	ctx, cancel := context.WithTimeout(t.Context(), loadTime)
	defer cancel()
	rec, err := t.route.engine.Load(ctx, t.Event.Key)
	return err != nil || rec.State != store.StateAbsent
}

// rateLimitWaiters are the messages that wait for the key limit inside one worker.
type rateLimitWaiters struct {
	mu            sync.Mutex
	waitDeadlines [maxRateLimitWaiters]time.Time
}

func (r *rateLimitWaiters) reserve(keys TenantLimiter, tenant string) (wait time.Duration, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	slot := slices.IndexFunc(r.waitDeadlines[:], func(t time.Time) bool { return !t.After(now) })
	if slot < 0 { // Too many messages wait here already, so accept only a key that needs no wait.
		return keys.Reserve(tenant, 0)
	}
	if wait, ok = keys.Reserve(tenant, maxRateLimitWait); ok {
		r.waitDeadlines[slot] = now.Add(wait)
	}
	return wait, ok
}
