package reconcile

import (
	"context"
	"time"

	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/std/optionaltime"
	"github.com/claimonce/claimonce/store"
)

// This file logs how many unknown outcomes are waiting as planned, because the log would otherwise be silent for an
// hour. Only the process that polls the attention index logs the line, and its count covers all processes.

// plannedWaitFact is the key for the time until which a record waits as planned. Index queries don't show that.
func plannedWaitFact(rec store.Record) recordFactHash {
	return hashRecordFact("planned_wait", rec.Key, rec.Attention.At, "")
}

func (r *operationReconciler) rememberPlannedWait(rec store.Record) {
	if rec.State != store.StateUnknown || !r.hasLookups() || r.awaitsOtherGroup(rec) {
		return
	}
	var until time.Time
	now := r.engine.Now()
	if w := r.engine.Rules().WaitOf(&rec, now); w.IsPlanned {
		until = optionaltime.Latest(w.NextAttemptAt, now)
	}
	r.seenFacts.addTime(plannedWaitFact(rec), until)
}

func (r *operationReconciler) countsOfPlannedWait(e attentionListEntry) backlogCounts {
	until, ok := r.seenFacts.timeOf(plannedWaitFact(e.record()))
	switch now := r.engine.Now(); {
	case !ok, now.After(until.Add(rules.MaxLookupInterval)):
		return backlogCounts{}
	case until.After(now):
		return backlogCounts{Waiting: 1, FirstResendAt: until, LastResendAt: until}
	}
	return backlogCounts{Waiting: 1}
}

// logPlannedWaits logs a line for each operation that had planned waits at the last count.
func (p *attentionListPass) logPlannedWaits(ctx context.Context) {
	const minInterval = 45 * time.Second // Polls are a minute apart, but some take longer than others.
	if time.Since(p.waitsLoggedAt) < minInterval {
		return
	}
	for _, r := range p.operationReconcilers {
		if c := p.lastCount.ByOperation[r.operation]; c.Waiting > 0 {
			p.waitsLoggedAt = time.Now()
			r.engine.Config().Logger.InfoContext(ctx,
				"unknown outcomes are waiting as planned; nobody needs to act on them",
				"operation", r.operation, "waiting", c.Waiting, engine.TimeLogAttr("first_resend_at", c.FirstResendAt),
				engine.TimeLogAttr("last_resend_at", c.LastResendAt))
		}
	}
}
