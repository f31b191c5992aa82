package ratelimit_test

import (
	"fmt"
	"math"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/ratelimit"
)

func newLimiter(t *testing.T, cfg ratelimit.Config) consumer.TenantLimiter {
	t.Helper()
	k, err := ratelimit.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return k
}

// countAllowed returns the number of keys that tenant can create in d if it checks the limiter every millisecond.
func countAllowed(k consumer.TenantLimiter, tenant string, d time.Duration) (n int) {
	for end := time.Now().Add(d); time.Now().Before(end); <-time.After(time.Millisecond) {
		for k.Available(tenant) {
			k.Consume(tenant)
			n++
		}
	}
	return n
}

func TestEachTenantHasItsOwnRate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		k := newLimiter(t, ratelimit.Config{PerSecond: 20, Burst: 5, ForTenant: func(tenant string) (float64, int) {
			return map[string]float64{"large": 100}[tenant], 0
		}})
		for tenant, want := range map[string]int{"a": 205, "b": 205, "large": 1100} {
			if got := countAllowed(k, tenant, 10*time.Second); got < want-1 || got > want {
				t.Errorf("%s created %d keys in ten seconds, want %d", tenant, got, want)
			}
		}
	})
}

// Concurrent callers can create more keys than the limit allows. The excess is deducted from the tenant's future
// allowance.
func TestExceedingLimitDelaysLaterReservations(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		k := newLimiter(t, ratelimit.Config{PerSecond: 1})
		for range 11 {
			k.Consume("a")
		}
		if wait, ok := k.Reserve("a", time.Hour); !ok || wait != 11*time.Second {
			t.Errorf("Reserve returned %v, %v; want 11s, true", wait, ok)
		}
	})
}

// Rejected reservations consume no tokens, even when many are made concurrently.
func TestRejectedReservationsConsumeNoTokens(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		k := newLimiter(t, ratelimit.Config{PerSecond: 1, Burst: 1})
		k.Consume("a")
		var all sync.WaitGroup
		for range 100 {
			all.Go(func() {
				for range 100 {
					if wait, ok := k.Reserve("a", 0); ok || wait < time.Second {
						t.Errorf("got %v, %v; want a rejection with a delay of at least a second", wait, ok)
						return
					}
				}
			})
		}
		all.Wait()
		<-time.After(time.Second)
		if !k.Available("a") {
			t.Error("the tenant still cannot create a key after a second")
		}
	})
}

// The limiter tracks at most 10,000 of the 100,000 tenants, and evicts idle tenants before one that is at its limit.
func TestNumberOfTrackedTenantsIsBounded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		k := newLimiter(t, ratelimit.Config{PerSecond: 0.001, Burst: 1})
		k.Consume("busy")
		for i := range 100_000 {
			k.Available(fmt.Sprint("t", i))
		}
		if n := ratelimit.Tenants(k); n > 10_000 {
			t.Errorf("%d tenants are tracked, want at most 10,000", n)
		}
		if k.Available("busy") {
			t.Error("a tenant at its limit was evicted even though others were idle")
		}
		for i := range 100_000 {
			k.Consume(fmt.Sprint("t", i))
		}
		if n := ratelimit.Tenants(k); n > 10_000 {
			t.Errorf("%d busy tenants are tracked, want at most 10,000", n)
		}
	})
}

func TestNewReportsEveryInvalidField(t *testing.T) {
	t.Parallel()
	for _, bad := range []float64{0, -1, math.NaN(), math.Inf(1)} {
		_, err := ratelimit.New(ratelimit.Config{PerSecond: bad, Burst: -1})
		if err == nil || !strings.Contains(err.Error(), "PerSecond") || !strings.Contains(err.Error(), "Burst") {
			t.Errorf("PerSecond %v, Burst -1: got %v, want an error that mentions both fields", bad, err)
		}
	}
}

// The retry delays of rejected reservations are staggered at the tenant's rate, so that the messages are not all
// redelivered at once.
func TestRejectedReservationsGetStaggeredDelays(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		k := newLimiter(t, ratelimit.Config{PerSecond: 10, Burst: 1})
		k.Consume("a")
		for i := range 100 {
			want := max(i, 1) * 100
			wait, ok := k.Reserve("a", 0)
			if ok || wait.Round(time.Millisecond) != time.Duration(want)*time.Millisecond {
				t.Fatalf("reservation %d: got a delay of %v, want %d ms", i, wait, want)
			}
		}
	})
}
