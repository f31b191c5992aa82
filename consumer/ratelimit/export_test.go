package ratelimit

import "github.com/claimonce/claimonce/consumer"

// Tenants returns the number of tenants that l is tracking.
func Tenants(l consumer.TenantLimiter) int {
	k, _ := l.(*tenantLimiter)
	k.mu.Lock()
	defer k.mu.Unlock()
	return len(k.tenants)
}
