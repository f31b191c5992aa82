// Package ratelimit throttles tenants that send many new idempotency keys, so that a flood from one tenant cannot
// starve the others.
//
//	limiter, err := ratelimit.New(ratelimit.Config{PerSecond: 50})
//	cfg.TenantLimiter = limiter // cfg is a consumer.Config
//
// A message with a new key waits until its tenant's rate limit allows it to run. It is never rejected, and the wait
// does not count as an attempt. Duplicates and retries are not delayed.
//
// The limit applies per process, so ten workers allow ten times the configured rate. If you don't use tenants, all keys
// share one limit.
//
// This package's API is promised: it changes only as docs/upgrading.md allows.
package ratelimit
