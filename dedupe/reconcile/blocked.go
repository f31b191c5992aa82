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
	op.outages(rec).Refresh(ctx) // Another process may have had a success.
	if op.isBlocking(ctx, rec) {
		op.reportOutage(ctx, rec, Event{Kind: KindLongBurst})
	}
}

// isBlocking reports whether messages may be waiting behind rec, and no call has succeeded for a while since its burst.
// With nothing to send, that would say nothing about the provider. isBlocking asks the source at most once a minute.
func (r *operationReconciler) isBlocking(ctx context.Context, rec store.Record) bool {
	if !rules.IsOrdered(&rec) || !r.outages(rec).IsSilent(&rec) {
		return false
	}
	if r.mayHaveBacklog == nil {
		return true
	}
	return r.outages(rec).Due("backlog") && r.mayHaveBacklog(ctx, r.countWaitingOutcomes())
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
