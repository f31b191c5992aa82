package crash

import (
	"context"
	"fmt"
	"net/http"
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
	aftermathTime = 5 * time.Minute  // how long the traffic continues after the outage, and a search stays frozen
)

// An OutageKind says how long an outage lasts, how much traffic it meets, and what it does to the provider's search.
type OutageKind int

// The kinds of outage. In the first two, the whole API answers 503. In the others, payment requests get a 502 for a
// minute while the search responds. A frozen search hides all new payments, far beyond the stated limit.
const (
	DownBriefly OutageKind = iota
	DownForLong
	BusyAndFrozen
	QuietAndFrozen
	BusyAndHealthy
)

// OutageKinds lists all kinds.
func OutageKinds() []OutageKind {
	return []OutageKind{DownBriefly, DownForLong, BusyAndFrozen, QuietAndFrozen, BusyAndHealthy}
}

func (k OutageKind) String() string {
	return [...]string{
		DownBriefly:    "down for 30 seconds",
		DownForLong:    "down for ten minutes",
		BusyAndFrozen:  "busy queue, frozen search",
		QuietAndFrozen: "quiet queue, frozen search",
		BusyAndHealthy: "busy queue, healthy search",
	}[k]
}

// AffectsWholeAPI reports whether searches fail as well as payments.
func (k OutageKind) AffectsWholeAPI() bool { return k == DownBriefly || k == DownForLong }

func (k OutageKind) freezesSearch() bool { return k == BusyAndFrozen || k == QuietAndFrozen }

func (k OutageKind) duration() time.Duration {
	switch k {
	case DownBriefly:
		return 30 * time.Second
	case DownForLong:
		return 10 * time.Minute
	case BusyAndFrozen, QuietAndFrozen, BusyAndHealthy:
	}
	return time.Minute
}

func (k OutageKind) refundInterval() time.Duration {
	if k == QuietAndFrozen {
		return quietInterval
	}
	return busyInterval
}

// A providerOutage is a period in which every payment request fails. The zero value is an outage that is long over.
type providerOutage struct {
	start  time.Time
	kind   OutageKind
	failed atomic.Int64 // the number of payment requests that have failed
}

func (o *providerOutage) end() time.Time { return o.start.Add(o.kind.duration()) }

func (o *providerOutage) includes(t time.Time) bool { return !t.Before(o.start) && t.Before(o.end()) }

// admit decides whether a payment request that arrives now is paid, and which status it gets. Some requests that fail
// are paid all the same, so a contender can neither retry all of them nor drop all of them. If the whole API goes down,
// those are the requests in progress at that moment. Otherwise it is every second one.
func (o *providerOutage) admit() (pays bool, status int) {
	now := time.Now()
	switch {
	case o.kind.AffectsWholeAPI() && (o.includes(now) || o.includes(now.Add(paymentTime))):
		o.failed.Add(1)
		return now.Before(o.start), http.StatusServiceUnavailable
	case o.includes(now):
		return o.failed.Add(1)%2 == 0, http.StatusBadGateway
	}
	return true, http.StatusOK
}

// failsSearch reports whether a search that arrives now gets a 503.
func (o *providerOutage) failsSearch() bool {
	return o.kind.AffectsWholeAPI() && o.includes(time.Now())
}

// hides reports whether the outage currently keeps a payment out of the search results.
func (o *providerOutage) hides(paidAt time.Time) bool {
	return o.kind.freezesSearch() && !paidAt.Before(o.start) && time.Since(o.end()) < aftermathTime
}

// An OutageResult describes what happened to the refunds of one outage trial.
type OutageResult struct {
	Counts OutcomeCounts
	Failed int // the number of payment requests that got a 502 or a 503
	// Settled is how long after the outage the queue still held a refund that was sent before its end. Refunds that
	// wait for an operator are left out, because they stay until the trial ends.
	Settled time.Duration
	// TimeToPay covers the refunds that were sent during the outage, each until its first payment. Refunds that were
	// never paid appear only in Counts.
	TimeToPay DurationSummary
}

// A DurationSummary describes a set of durations. It is zero if the set is empty.
type DurationSummary struct{ Median, Mean, Longest time.Duration }

func summarize(durations []time.Duration) DurationSummary {
	n := len(durations)
	if n == 0 {
		return DurationSummary{}
	}
	sorted := slices.Sorted(slices.Values(durations))
	var total time.Duration
	for _, d := range sorted {
		total += d
	}
	return DurationSummary{
		Median: (sorted[(n-1)/2] + sorted[n/2]) / 2, Mean: total / time.Duration(n), Longest: sorted[n-1],
	}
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

// sendSteadyTraffic sends refunds before, during and after the outage. It follows a fixed schedule, so that every
// contender gets the same number.
func (r *slowTrialRun) sendSteadyTraffic(ctx context.Context) error {
	outage := &r.bank.outage
	first, interval := outage.start.Add(-warmUpTime), outage.kind.refundInterval()
	for due := first; due.Sub(outage.end()) < aftermathTime; due = due.Add(interval) {
		// On a busy machine, reading the queue before every overdue refund would put the traffic further behind.
		if wait := time.Until(due); wait > 0 {
			if err := r.watchFor(ctx, wait); err != nil {
				return err
			}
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
	result.TimeToPay = summarize(r.timesToPay())
	result.Counts, err = CountOutcomes(script, end)
	return result, err
}

// timesToPay returns how long each refund that was sent during the outage waited for its first payment.
func (r *slowTrialRun) timesToPay() []time.Duration {
	var times []time.Duration
	paid := map[string]bool{}
	for _, payment := range r.bank.payments.Payments() { // oldest first
		refund, ok := r.refunds[payment.Reference]
		if ok && !paid[payment.Reference] && r.bank.outage.includes(refund.sentAt) {
			times = append(times, payment.PaidAt.Sub(refund.sentAt))
		}
		paid[payment.Reference] = true
	}
	return times
}
