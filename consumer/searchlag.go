package consumer

import (
	"context"
	"time"

	"github.com/claimonce/claimonce/internal/broker/retrypolicy"
	"github.com/claimonce/claimonce/internal/engine"
)

// This file tells the user at startup how long a payment that is not found will wait, and what could cut that short.

// maxSearchLag returns 0 if the route has no lookups.
func (r *route) maxSearchLag() time.Duration {
	if !r.hasLookups {
		return 0
	}
	return engine.RecoveryPolicyOf(r.cfg.Recovery).SearchLag(r.engine.Rules().Lease)
}

// logSearchLag logs each route's MaxSearchLag, and warns of settings that would dead-letter a payment during its wait.
// It does not refuse them, because a dead letter keeps the payment safe, and a refusal would stop the healthy ones too.
func (c *Consumer) logSearchLag(ctx context.Context) {
	const risk = "a payment that the search does not find can become a dead letter before it is resent, because "
	source := c.baseRoute.cfg.Source.Describe()
	for _, r := range c.routes {
		if !r.hasLookups {
			continue
		}
		policy, lag := engine.RecoveryPolicyOf(r.cfg.Recovery), r.maxSearchLag()
		r.log.InfoContext(ctx, "a payment that the search does not find waits before it is resent",
			"max_latency", policy.MaxLatency.String(), "max_search_lag", lag.String())
		r.engine.WarnOfShortSearchLag(ctx, r.cfg.Operation, policy)
		if r.cfg.UnknownTimeout < lag {
			r.log.WarnContext(ctx, risk+"UnknownTimeout is shorter than MaxSearchLag; raise UnknownTimeout",
				"unknown_timeout", r.cfg.UnknownTimeout.String(), "max_search_lag", lag.String())
		}
		if wait := lag + policy.MaxLatency; lag > 0 && !retrypolicy.RetentionCovers(source.Retention, wait) {
			r.log.WarnContext(ctx, risk+"the retention is less than twice its wait; "+
				"raise MessageRetentionPeriod on SQS, or retention.ms on Kafka",
				"retention", source.Retention.String(), "wait", wait.String())
		}
	}
}
