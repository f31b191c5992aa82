package reconcile

import (
	"context"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// This file notices an outage that has blocked the ordered groups. The messages behind a held one make no calls, so no
// further failure can show that the outage lasts.

func (r *Reconciler) setBacklogCheck(check func(ctx context.Context, unknown int) bool) {
	for _, op := range r.operationReconcilers {
		op.mayHaveBacklog = check
	}
}

// reportIfBlocking is for the worker that has rec's message. On Kafka, no other process knows what waits behind it.
func (r *Reconciler) reportIfBlocking(ctx context.Context, rec store.Record) {
	op := r.reconcilerForOperation(rec.Key.Operation)
	if op == nil {
		return
	}
	t := op.burstTracker(rec)
	op.engine.LoadBursts(ctx, t) // Another process may have had a success.
	if op.isBlocking(ctx, rec) {
		op.reportOfBurst(ctx, t, Event{Kind: KindLongBurst})
	}
}

// isBlocking reports whether messages may be waiting behind rec, and no call has succeeded since its burst ended over
// longBurst ago. With nothing to send, the lack of a success says nothing about the provider. isBlocking asks the
// source at most once a minute. It doesn't ask while a probe is pending, whose result will show if the outage lasts.
func (r *operationReconciler) isBlocking(ctx context.Context, rec store.Record) bool {
	b, _ := r.burstOf(rec)
	if !rules.IsOrdered(&rec) || !b.Includes(&rec, r.engine.Pace()) || !b.AwaitsSuccess() ||
		r.engine.Now().Sub(b.Last) <= longBurst || len(b.Probes) > 0 {
		return false
	}
	if r.mayHaveBacklog == nil {
		return true
	}
	return r.burstTracker(rec).Due("backlog") && r.mayHaveBacklog(ctx, r.countWaitingOutcomes())
}

// countWaitingOutcomes returns how many records wait for a lookup, or for the redelivery after one. If they have not
// been counted, it returns 0, which can only cause an alert.
func (r *operationReconciler) countWaitingOutcomes() int {
	lists := r.lastListCount.Load()
	if lists == nil || !(Backlog{CountedAt: lists.EndedAt}).Fresh() {
		return 0
	}
	counts := lists.ByOperation[r.operation]
	return counts.NeedsAttention - counts.NeedsOperator // The message of one that needs an operator may be gone.
}
