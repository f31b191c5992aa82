// Package ratelimit slows down tenants that send many new keys, so that one flood cannot starve the other tenants.
//
//	limiter, err := ratelimit.New(ratelimit.Config{PerSecond: 50})
//	cfg.TenantLimiter = limiter // cfg is a consumer.Config
//
// A message with a new key waits until it is its tenant's turn. It is never rejected, and the wait does not count as an
// attempt. Duplicates and retries pass at once.
//
// Each process has its own limit, so ten workers let ten times as much through. Without tenants, all keys share one
// limit.
//
// This package's API is promised: it changes only as docs/upgrading.md allows.
package ratelimit
