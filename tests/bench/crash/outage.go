package crash

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"
)

// This file plays an outage that affects the whole provider, unlike the scenario [Outage], which affects one refund.

// These figures are quoted in docs/benchmarks.md.
const (
	busyInterval  = 500 * time.Millisecond
	quietInterval = 15 * time.Second
	warmUpTime    = 20 * time.Second // from the first refund to the outage
	outageTime    = time.Minute
	freezeTime    = outageTime + 5*time.Minute // counts from the start of the outage
)

// An OutageKind says how much traffic an outage meets, and what it does to the provider's search.
type OutageKind int

// The kinds of outage. A frozen search hides all new payments for freezeTime, far beyond the stated limit.
const (
	BusyAndFrozen OutageKind = iota
	QuietAndFrozen
	BusyAndHealthy
)

// OutageKinds lists all kinds.
func OutageKinds() []OutageKind { return []OutageKind{BusyAndFrozen, QuietAndFrozen, BusyAndHealthy} }

func (k OutageKind) String() string {
	return [...]string{
		BusyAndFrozen:  "queue is busy, and the search freezes",
		QuietAndFrozen: "queue is quiet, and the search freezes",
		BusyAndHealthy: "queue is busy, and the search stays healthy",
	}[k]
}

func (k OutageKind) refundInterval() time.Duration {
	if k == QuietAndFrozen {
		return quietInterval
	}
	return busyInterval
}

// A providerOutage is a period in which every payment request gets a 502. The zero value is an outage that is long
// over.
type providerOutage struct {
	start  time.Time
	kind   OutageKind
	failed atomic.Int64 // the number of requests that have failed
}

func (o *providerOutage) end() time.Time { return o.start.Add(outageTime) }

// admit decides about a payment request that arrives now. Every second request that fails is paid all the same, so a
// contender can neither retry all of them nor drop all of them.
func (o *providerOutage) admit() (pays, fails bool) {
	if now := time.Now(); now.Before(o.start) || !now.Before(o.end()) {
		return true, false
	}
	return o.failed.Add(1)%2 == 0, true
}

// hides reports whether the outage currently keeps a payment out of the search results.
func (o *providerOutage) hides(paidAt time.Time) bool {
	return o.kind != BusyAndHealthy && !paidAt.Before(o.start) && time.Since(o.start) < freezeTime
}

// An OutageResult describes what happened to the refunds of one outage trial.
type OutageResult struct {
	Counts OutcomeCounts
	Failed int // the number of payment requests that got a 502
	// Settled is how long after the outage the queue still held a refund that was sent before its end. Refunds that
	// wait for an operator are left out, because they stay until the trial ends.
	Settled time.Duration
}

// An OutageTrialResult holds the result of one contender's outage trial.
type OutageTrialResult struct {
	OutageResult

	Contender string
	Kind      OutageKind
}

// RunOutage sends steady traffic through an outage, waits until the contender has nothing left to do, and counts the
// outcomes. The provider must be searchable.
func (t SlowTrial) RunOutage(ctx context.Context, kind OutageKind) (OutageResult, error) {
	r, err := t.newOutageRun(kind)
	if err != nil {
		return OutageResult{}, err
	}
	end, err := r.run(ctx, r.startWorkers, r.sendSteadyTraffic)
	if err != nil {
		return OutageResult{}, err
	}
	return r.outageResult(end)
}

func (t SlowTrial) newOutageRun(kind OutageKind) (*slowTrialRun, error) {
	r, err := t.newRun()
	if err != nil {
		return nil, err
	}
	r.bank.outage.start = time.Now().Add(startupTime + warmUpTime)
	r.bank.outage.kind = kind
	return r, nil
}

// sendSteadyTraffic sends refunds until a frozen search recovers. It follows a fixed schedule, so that every trial
// sends the same number.
func (r *slowTrialRun) sendSteadyTraffic(ctx context.Context) error {
	start, interval := r.bank.outage.start, r.bank.outage.kind.refundInterval()
	for due := start.Add(-warmUpTime); due.Sub(start) < freezeTime; due = due.Add(interval) {
		if err := r.watchFor(ctx, time.Until(due)); err != nil {
			return err
		}
		if err := r.sendRefund(ctx, fmt.Sprintf("ch_%04d", len(r.refunds))); err != nil {
			return err
		}
	}
	return nil
}

func (r *slowTrialRun) outageResult(end TrialEndState) (result OutageResult, err error) {
	var script []Refund
	outageEnd := r.bank.outage.end()
	for charge, refund := range r.refunds {
		script = append(script, Refund{Charge: charge})
		if refund.sentAt.Before(outageEnd) && !slices.Contains(end.NeedsAttention, charge) {
			result.Settled = max(result.Settled, refund.sentAt.Add(refund.queued).Sub(outageEnd))
		}
	}
	end.Statement = r.bank.payments.PaidReferences()
	result.Failed = int(r.bank.outage.failed.Load())
	result.Counts, err = CountOutcomes(script, end)
	return result, err
}
