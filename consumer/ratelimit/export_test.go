package ratelimit

import "github.com/claimonce/claimonce/consumer"

// Tenants is how many are remembered.
func Tenants(l consumer.TenantLimiter) int {
	k, _ := l.(*tenantLimiter)
	k.mu.Lock()
	defer k.mu.Unlock()
	return len(k.tenants)
}
