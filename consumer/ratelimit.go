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

// A TenantLimiter limits the rate at which each tenant can create new idempotency keys. Its methods must be safe for
// concurrent use. Package ratelimit provides an implementation.
type TenantLimiter interface {
	// Available reports whether the tenant may create a new key now.
	Available(tenant string) bool
	// Consume counts one new key against the tenant's limit, after Available has allowed it.
	Consume(tenant string)
	// Reserve returns how long the tenant must wait before creating its next key. If the wait does not exceed atMost,
	// ok is true and the key is counted against the limit.
	Reserve(tenant string, atMost time.Duration) (wait time.Duration, ok bool)
}

// applyRateLimit checks a message against its tenant's rate limit for new idempotency keys. If the message may not run
// yet, ok is false, and settlement either postpones it in memory or nacks it.
func (t *deliveryTask) applyRateLimit() (settlement queue.Settlement, ok bool) {
	limiter, tenant := t.route.cfg.TenantLimiter, t.Event.Key.Tenant
	// If RateLimited is already set, this message reserved its key earlier and has now finished waiting.
	if limiter == nil || t.Event.RateLimited || limiter.Available(tenant) || t.hasRecord() {
		return settlement, true
	}
	t.Event.RateLimited = true
	wait, reserved := t.c.rateLimitWaiters.reserve(limiter, tenant)
	if reserved {
		return worker.Postpone(wait), false
	}
	return t.Wait(retrypolicy.Wait{Delay: retrypolicy.RateLimitedDelay(wait, t.Message.ReceiveCount)}), false
}

// chargeTenantLimiter counts a newly created record against its tenant's limit, unless Reserve already counted it.
func (t *deliveryTask) chargeTenantLimiter(rec *store.Record) {
	// CreatedAt equals ClaimedAt if this claim created the record. On a retry, ClaimedAt is later.
	if limiter := t.route.cfg.TenantLimiter; limiter != nil && !t.Event.RateLimited &&
		rec.CreatedAt.Equal(rec.Lease.ClaimedAt) {
		limiter.Consume(rec.Key.Tenant)
	}
}

// hasRecord reports whether the message's key already has a record. Duplicates and retries do not create a new key, so
// they are exempt from the rate limit. It also returns true on a store error, leaving the subsequent claim to handle
// the outage.
func (t *deliveryTask) hasRecord() bool {
	const timeout = 5 * time.Second
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	rec, err := t.route.engine.Load(ctx, t.Event.Key)
	return err != nil || rec.State != store.StateAbsent
}

// rateLimitWaiters tracks the rate-limited messages that are waiting in one worker's memory.
type rateLimitWaiters struct {
	mu            sync.Mutex
	waitDeadlines [retrypolicy.MaxRateLimitWaiters]time.Time
}

func (r *rateLimitWaiters) reserve(limiter TenantLimiter, tenant string) (wait time.Duration, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	slot := slices.IndexFunc(r.waitDeadlines[:], func(t time.Time) bool { return !t.After(now) })
	if slot < 0 { // Too many messages are already waiting, so reserve a key only if one is available immediately.
		return limiter.Reserve(tenant, 0)
	}
	if wait, ok = limiter.Reserve(tenant, retrypolicy.MaxRateLimitWait); ok {
		r.waitDeadlines[slot] = now.Add(wait)
	}
	return wait, ok
}
