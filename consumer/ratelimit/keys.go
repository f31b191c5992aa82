package ratelimit

import (
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/internal/stdext/configcheck"
)

// Config holds the settings of [New].
type Config struct {
	// PerSecond is the steady rate of new keys for each tenant in this process. Set it above the rate of your busiest
	// honest tenant, divided by the number of processes. Required.
	PerSecond float64
	// Burst is how many new keys an idle tenant may send at once. Raise it if tenants send their work in batches.
	//
	// The default is PerSecond, and at least 1.
	Burst int
	// ForTenant returns a tenant's own limit, or zero for the limit above. It must not block.
	//
	// The default is none.
	ForTenant func(tenant string) (perSecond float64, burst int)
}

// maxTenants limits the memory. Idle tenants are forgotten first. A forgotten tenant gets a full burst again.
const maxTenants = 10_000

type tenantLimiter struct {
	cfg Config

	mu      sync.Mutex
	tenants map[string]tenantBuckets
}

// tenantBuckets holds one tenant's token buckets. newKeys limits how fast the tenant creates idempotency keys.
// redeliveries gives each message that is nacked for exceeding the limit its own time to return. Otherwise they would
// all return together, and most would be nacked again.
type tenantBuckets struct{ newKeys, redeliveries *rate.Limiter }

// isIdle reports whether the tenant is like a new one, so that forgetting it changes nothing.
func (t tenantBuckets) isIdle() bool {
	return t.newKeys.Tokens() >= float64(t.newKeys.Burst()) && t.redeliveries.Tokens() >= 1
}

// New returns a limiter with a token bucket for each tenant. It is safe for concurrent use.
// Its error lists all invalid settings.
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

// Available reports whether the tenant may make a key now. It reserves nothing, so concurrent callers can overshoot.
// The excess delays later keys.
func (l *tenantLimiter) Available(name string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.bucketsForLocked(name).newKeys.Tokens() >= 1
}

// Consume counts a key that the tenant has made.
func (l *tenantLimiter) Consume(name string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.bucketsForLocked(name).newKeys.Reserve()
}

// Reserve reserves a key that the tenant may make after wait.
// If wait would exceed maxWait, it reserves nothing: ok is false, and the caller should try again after wait.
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
		if own, ownBurst := l.cfg.ForTenant(name); own > 0 {
			perSecond, burst = own, ownBurst
		}
	}
	if burst <= 0 {
		burst = int(min(max(perSecond, 1), math.MaxInt32))
	}
	return tenantBuckets{rate.NewLimiter(rate.Limit(perSecond), burst), rate.NewLimiter(rate.Limit(perSecond), 1)}
}

// evictTenantsLocked frees at least a quarter of the entries, so that not every new tenant causes a scan.
func (l *tenantLimiter) evictTenantsLocked() {
	for name, t := range l.tenants {
		if t.isIdle() {
			delete(l.tenants, name)
		}
	}
	for name := range l.tenants {
		if len(l.tenants) <= maxTenants*3/4 {
			return
		}
		delete(l.tenants, name)
	}
}
