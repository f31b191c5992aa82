package limit

import (
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/internal/setting"
)

// Config holds the settings of [New].
type Config struct {
	// PerSecond is the steady rate of new keys for each tenant in this process. Set it above the rate of your busiest
	// honest tenant, divided by the number of processes. Required.
	PerSecond float64
	// Burst is how many keys an idle tenant may create at once. Raise it if tenants send their work in batches.
	// Default PerSecond, at least 1.
	Burst int
	// Of returns a tenant's own limit, or zero for the limit above. Set it if some tenants may send more than others.
	// Default: none. It must not block.
	Of func(tenant string) (perSecond float64, burst int)
}

// mostTenants bounds the memory. Idle tenants are forgotten first. A forgotten tenant gets a full burst again.
const mostTenants = 10_000

type buckets struct {
	cfg Config

	mu  sync.Mutex
	all map[string]tenant
}

// A tenant has a limiter for its keys, and another that spaces out the return of its nacked messages.
type tenant struct{ keys, line *rate.Limiter }

// rested reports whether the tenant is like a new one, so that forgetting it changes nothing.
func (t tenant) rested() bool {
	return t.keys.Tokens() >= float64(t.keys.Burst()) && t.line.Tokens() >= 1
}

// New returns a limiter with a token bucket for each tenant. It is safe for concurrent use.
// Its error lists all invalid settings.
func New(cfg Config) (consumer.KeyLimiter, error) {
	var p setting.Problems
	p.If(!(cfg.PerSecond > 0) || math.IsInf(cfg.PerSecond, 1),
		"PerSecond is %v; it must be a positive number", cfg.PerSecond)
	p.If(cfg.Burst < 0, "Burst is %d; it must be positive (0 means the default)", cfg.Burst)
	if err := errors.Join(p...); err != nil {
		return nil, fmt.Errorf("limit: %w", err)
	}
	return &buckets{cfg: cfg, all: map[string]tenant{}}, nil
}

// Free reports whether the tenant may make a key now. It reserves nothing, so concurrent callers can overshoot.
// The excess delays later keys.
func (k *buckets) Free(name string) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.ofLocked(name).keys.Tokens() >= 1
}

// Made counts a key that the tenant has made.
func (k *buckets) Made(name string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.ofLocked(name).keys.Reserve()
}

// Reserve books a key that the tenant may make after wait.
// If wait would exceed most, it books nothing: ok is false, and the caller should try again after wait.
func (k *buckets) Reserve(name string, most time.Duration) (wait time.Duration, ok bool) {
	k.mu.Lock() // Only the latest reservation can be cancelled in full.
	defer k.mu.Unlock()
	now := time.Now()
	t := k.ofLocked(name)
	r := t.keys.ReserveN(now, 1)
	if wait = r.DelayFrom(now); wait <= most {
		return wait, true
	}
	r.CancelAt(now)
	return max(wait, t.line.ReserveN(now, 1).DelayFrom(now)), false
}

func (k *buckets) ofLocked(name string) tenant {
	t, known := k.all[name]
	if !known {
		if len(k.all) >= mostTenants {
			k.makeRoomLocked()
		}
		t = k.newTenant(name)
		k.all[name] = t
	}
	return t
}

func (k *buckets) newTenant(name string) tenant {
	perSecond, burst := k.cfg.PerSecond, k.cfg.Burst
	if k.cfg.Of != nil {
		if own, most := k.cfg.Of(name); own > 0 {
			perSecond, burst = own, most
		}
	}
	if burst <= 0 {
		burst = int(min(max(perSecond, 1), math.MaxInt32))
	}
	return tenant{rate.NewLimiter(rate.Limit(perSecond), burst), rate.NewLimiter(rate.Limit(perSecond), 1)}
}

// makeRoomLocked frees at least a quarter of the entries, so that not every new tenant causes a scan.
func (k *buckets) makeRoomLocked() {
	for name, t := range k.all {
		if t.rested() {
			delete(k.all, name)
		}
	}
	for name := range k.all {
		if len(k.all) <= mostTenants*3/4 {
			return
		}
		delete(k.all, name)
	}
}
