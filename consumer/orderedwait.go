package consumer

import (
	"context"
	"time"

	"github.com/claimonce/claimonce/internal/broker/backlogcheck"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/std/optionaltime"
	"github.com/claimonce/claimonce/store"
)

// An ordered message waits out MaxSearchLag like any other, but it blocks its group meanwhile, so the waits of a group
// add up. This file decides when that needs a page, and when one payment has blocked its group for long enough.

// blocksGroup reports whether later messages would have to wait while this one's outcome is unknown.
func (t *deliveryTask) blocksGroup() bool {
	return t.Message.Group != "" && !t.route.cfg.DeadLetterUnknownInGroup && !t.HasRetryTopic()
}

// resentFor returns the time from the first request of rec's step that may have paid, or from a later redrive, to the
// last attempt. It returns 0 without a dead-letter queue, because the message would then block its group anyway.
func (t *deliveryTask) resentFor(rec *store.Record) time.Duration {
	step, ok := rec.InterruptedStep()
	if !ok || !t.HasDeadLetterQueue() {
		return 0
	}
	return rec.Lease.ClaimedAt.Sub(optionaltime.Latest(step.StartedAt, t.Message.EnqueuedAt))
}

// reportBlockedGroup raises the alerts about a message that is about to wait, if its group has to wait with it.
func (t *deliveryTask) reportBlockedGroup(p policy, f facts) {
	switch {
	case p.isGroupBehind(f):
		engine.HooksOf(t.route.reconciler).ReportGroupBehind(t.Context(), *f.record)
	case f.blocksGroup && rules.IsHeld(f.record):
		engine.HooksOf(t.route.reconciler).ReportIfBlocking(t.Context(), *f.record)
	}
}

func (r *route) mayHaveBacklog(ctx context.Context, unknown int) bool {
	return backlogcheck.MayHaveBacklog(ctx, r.cfg.Source, unknown)
}

// isGroupBehind reports whether the message is waiting for the search, although it is more than two waits old already.
// One or two lost responses in a group are routine, but a group that loses more than one in each wait never catches up.
func (p policy) isGroupBehind(f facts) bool {
	const maxWaits = 2
	// Most outcomes are settled by their first lookup, so wait for it unless the message will not return after it.
	if !f.blocksGroup || f.untilResend == 0 || !rules.IsHeld(f.record) && !f.sleepsUntilResend() {
		return false
	}
	return f.queuedFor > maxWaits*(f.record.Recovery.MaxLatency+p.maxSearchLag)
}

// hasBlockedGroupTooLong reports whether the message seems to be a payment that always fails. Otherwise it would block
// its group for another MaxSearchLag after each of its attempts, which takes days. Neither limit is enough by itself,
// because an outage uses up attempts too, and a long MaxSearchLag takes hours.
func (f facts) hasBlockedGroupTooLong() bool {
	const minAttempts, minAge = 3, 6 * time.Hour
	return f.blocksGroup && rules.IsHeld(f.record) && f.record.Retry.Attempt >= minAttempts && f.resentFor >= minAge
}
