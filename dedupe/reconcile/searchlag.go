package reconcile

import (
	"context"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/std/optionaltime"
	"github.com/claimonce/claimonce/store"
)

// This file keeps a payment that was not found from being resent until its MaxSearchLag has passed, and searches for it
// again in the meantime. [rules.ResendAt] makes the decision.
//
// The record stays held during those searches, and the hold ends at the time of the resend. A crash therefore cannot
// shorten the wait, even if a version without MaxSearchLag takes over.

func (r *operationReconciler) maxSearchLag() time.Duration {
	return r.policy.SearchLag(r.engine.Rules().Lease)
}

// resendAt returns the time from which a search that finds nothing can allow rec's retry. It follows this reconciler's
// settings rather than the stored hold, so that a deploy can correct them.
func (r *operationReconciler) resendAt(rec store.Record) time.Time {
	lag := r.maxSearchLag()
	at := rules.ResendAt(&rec, r.earliestLookupAt(rec), lag)
	return optionaltime.Latest(at, r.outages(rec).ResendAfterOutage(&rec, lag))
}

// nextSearchAt returns the first search after t for a record that is waiting out its MaxSearchLag.
func (r *operationReconciler) nextSearchAt(rec store.Record, t time.Time) time.Time {
	next := rules.NextSearchAt(r.earliestLookupAt(rec), t, r.maxSearchLag(), r.engine.Pace())
	return optionaltime.Earliest(next, rec.Reconcile.Until)
}

// maySearchOnRequest reports whether a message or a request may search for rec ahead of that schedule. The pause keeps
// an impatient client from flooding the provider's search.
func (r *operationReconciler) maySearchOnRequest(rec store.Record) bool {
	const pause = 1.0 / 6 // in minutes
	return rules.AwaitsSearchLag(&rec) && r.engine.Now().Sub(rec.Reconcile.SearchedAt) >= r.engine.Pace().Minutes(pause)
}

// shouldSkipSearch reports whether the reconciler is too far behind its plan for a search that cannot allow a retry.
// After a large outage, such searches would otherwise delay the first lookup of every new unknown outcome.
func (r *operationReconciler) shouldSkipSearch(rec store.Record, plan recheckPlan) bool {
	isBehind := !plan.at.IsZero() && time.Since(plan.at) > r.engine.Pace().Minutes(1)
	return isBehind && r.engine.Pending(&rec, 0).UntilResend > 0
}

// holdForSearchLag holds rec until resendAt. token is this reconciler's lease on rec, if any.
func (r *operationReconciler) holdForSearchLag(
	ctx context.Context, rec store.Record, token string, resendAt time.Time,
) (held *store.Record, _ recheckPlan) {
	r.engine.WarnOfShortSearchLag(ctx, r.operation, r.policy)
	return r.writeHold(ctx, rec, rules.Hold{Token: token, ResendAt: resendAt})
}

// searchAgain searches for a held record, and resolves it if the payment has shown up. It renews the hold first, so
// that no other process runs the same search.
func (r *operationReconciler) searchAgain(
	ctx context.Context, rec store.Record, group string, resendAt time.Time,
) recheckPlan {
	held, plan := r.holdForSearchLag(ctx, rec, "", resendAt)
	if held == nil {
		return plan
	}
	lookupCtx, cancel := context.WithTimeout(ctx, r.cfg.LookupTimeout)
	defer cancel()
	resolution, e := r.search(lookupCtx, *held)
	if e.Err != nil {
		r.reportEvent(ctx, e)
	}
	if e.Err != nil || resolution.ProviderID == "" {
		return plan
	}
	lease, err := r.beginReconcile(ctx, *held, group, true)
	switch {
	case err != nil:
		return r.handleStoreError(ctx, rec.Key, r.stateOf(rec), err)
	// The result belongs to one attempt's step, and an operator may have allowed another attempt since.
	case lease == nil || !lease.IsReserved() || lease.Record.Lease.Owner != held.Lease.Owner:
		return recheckNow()
	}
	resolution.RetryExpectedAt = held.Reconcile.Until // A message with few receives left sleeps until then.
	return r.writeResolution(ctx, lease, resolution, e.Took)
}
