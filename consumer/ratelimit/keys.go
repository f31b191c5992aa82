package ratelimit

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/internal/std/configcheck"
)

// Config holds the settings of [New].
type Config struct {
	// PerSecond is the sustained rate of new keys allowed per tenant in this process. Set it higher than the rate of
	// your busiest legitimate tenant divided by the number of processes. Required.
	PerSecond float64
	// Burst is how many new keys an idle tenant may send at once. Raise it if tenants send their work in batches.
	//
	// The default is PerSecond, and at least 1.
	Burst int
	// ForTenant returns a custom limit for a tenant, or zero to use PerSecond and Burst. It must not block.
	//
	// The default is none.
	ForTenant func(tenant string) (perSecond float64, burst int)
}

// maxTenants bounds memory use. Idle tenants are evicted first, and an evicted tenant starts over with a full burst.
const maxTenants = 10_000

type tenantLimiter struct {
	cfg Config

	mu      sync.Mutex
	tenants map[string]tenantBuckets
}

// tenantBuckets holds one tenant's token buckets. newKeys limits how fast the tenant creates idempotency keys.
// redeliveries staggers the redelivery of messages that were nacked for exceeding the limit. Otherwise they would all
// come back at once, and most would be nacked again.
type tenantBuckets struct{ newKeys, redeliveries *rate.Limiter }

// isIdle reports whether both buckets are full, in which case evicting the tenant has no effect on its limit.
func (t tenantBuckets) isIdle() bool {
	return t.newKeys.Tokens() >= float64(t.newKeys.Burst()) && t.redeliveries.Tokens() >= 1
}

// New returns a limiter with a token bucket for each tenant, or an error that lists every invalid setting. The limiter
// is safe for concurrent use.
func New(cfg Config) (consumer.TenantLimiter, error) {
	var p configcheck.Problems
	p.AddIf(!(cfg.PerSecond > 0) || math.IsInf(cfg.PerSecond, 1),
		"PerSecond is %v; it must be a positive number", cfg.PerSecond)
	p.AddIf(cfg.Burst < 0, "Burst is %d; it must be positive (0 means the default)", cfg.Burst)
	if err := errors.Join(p...); err != nil {
		return nil, fmt.Errorf("ratelimit: %w", err)
	}
	return &tenantLimiter{cfg: cfg, tenants: map[string]tenantBuckets{}}, nil
}

// Available reports whether the tenant may create a key now. It does not reserve a token, so concurrent callers can
// exceed the limit, in which case later keys are delayed to compensate.
func (l *tenantLimiter) Available(name string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.bucketsForLocked(name).newKeys.Tokens() >= 1
}

// Consume records that the tenant created a key.
func (l *tenantLimiter) Consume(name string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.bucketsForLocked(name).newKeys.Reserve()
}

// Reserve reserves a token that lets the tenant create a key once wait has elapsed. If wait would exceed maxWait,
// nothing is reserved: ok is false, and the caller should try again after wait.
func (l *tenantLimiter) Reserve(name string, maxWait time.Duration) (wait time.Duration, ok bool) {
	l.mu.Lock() // Only the latest reservation can be canceled in full.
	defer l.mu.Unlock()
	now := time.Now()
	t := l.bucketsForLocked(name)
	r := t.newKeys.ReserveN(now, 1)
	if wait = r.DelayFrom(now); wait <= maxWait {
		return wait, true
	}
	r.CancelAt(now)
	return max(wait, t.redeliveries.ReserveN(now, 1).DelayFrom(now)), false
}

func (l *tenantLimiter) bucketsForLocked(name string) tenantBuckets {
	t, known := l.tenants[name]
	if !known {
		if len(l.tenants) >= maxTenants {
			l.evictTenantsLocked()
		}
		t = l.newTenantBuckets(name)
		l.tenants[name] = t
	}
	return t
}

func (l *tenantLimiter) newTenantBuckets(name string) tenantBuckets {
	perSecond, burst := l.cfg.PerSecond, l.cfg.Burst
	if l.cfg.ForTenant != nil {
		if customRate, customBurst := l.cfg.ForTenant(name); customRate > 0 {
			perSecond, burst = customRate, customBurst
		}
	}
	if burst <= 0 {
		burst = int(min(max(perSecond, 1), math.MaxInt32))
	}
	return tenantBuckets{rate.NewLimiter(rate.Limit(perSecond), burst), rate.NewLimiter(rate.Limit(perSecond), 1)}
}

// evictTenantsLocked frees at least a quarter of the entries, so that not every new tenant causes a scan.
func (l *tenantLimiter) evictTenantsLocked() {
	maps.DeleteFunc(l.tenants, func(_ string, t tenantBuckets) bool { return t.isIdle() })
	for name := range l.tenants {
		if len(l.tenants) <= maxTenants*3/4 {
			return
		}
		delete(l.tenants, name)
	}
}
