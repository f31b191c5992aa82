// Package ratelimit slows down tenants that create many new keys, so that one flood cannot starve the other tenants.
//
//	keys, err := ratelimit.New(ratelimit.Config{PerSecond: 50})
//	cfg.TenantLimiter = keys // a consumer.Config
//
// A message with a new key waits in the worker for up to 10 s, or goes back to the queue until it is its tenant's turn.
// It is never rejected, and the wait does not count as an attempt. Duplicates and retries pass at once. They cost one
// extra read while their tenant is over its limit.
//
// Each process has its own limit, so ten workers let through ten times as much. Without tenants, all keys share one
// limit.
//
// This package's API is promised: it changes only as docs/upgrading.md allows.
package ratelimit
