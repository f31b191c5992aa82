package engine

import (
	"cmp"
	"time"
)

// DefaultAttemptBound is the default of dedupe.Config.AttemptBound. With the consumer's default back-off, these attempts
// outlast a provider outage of an hour.
const DefaultAttemptBound = 25

// DefaultGiveUp is the default of reconcile.Config.GiveUp.
const DefaultGiveUp = 30

// Tuning holds the waits and timeouts of a ledger, and of the parts that are built on it. They derive from the lease,
// so that users have one setting for all.
type Tuning struct {
	RenewEvery     time.Duration // between two renewals of a lease; two of them may fail
	OwnerMargin    time.Duration // how long before its lease ends an owner stops trusting it
	OutcomeTimeout time.Duration // how long a run tries to record its outcome after its context has ended
	StopTimeout    time.Duration // a consumer's OutcomeTimeout, which must fit into a clean stop
	EdgeTimeout    time.Duration // limits the HTTP edge's claim, its read of a response, and its sending

	PendingBackoff, PendingBackoffMax time.Duration // the delays of a message whose outcome is unknown
	RelayEvery                        time.Duration // between two passes of a relay

	ListEvery                 time.Duration // between two reads of the attention list
	AskBackoff, AskBackoffMax time.Duration // between two questions about a record, or two tries to send its messages
	AskDrain                  time.Duration // how long open questions may go on after a stop
	AskWorkers                int           // how many records a reconciler works on at a time
	ScanSegments              int           // the parts of a scan; if 0, the reconciler derives them from its ScanEvery
}

// Derive fills in the zero values. Only tests set any beforehand.
//
// Waits shrink in proportion to a lease below one minute. Timeouts only shrink to the lease, because a store gets no
// faster. Neither grows with a longer lease: long handlers are no reason to stop or to recover slowly.
func (v Tuning) Derive(lease time.Duration) Tuning {
	short := min(lease, time.Minute)
	wait := func(usual time.Duration) time.Duration { return time.Duration(usual.Seconds()) * short / 60 }

	v.RenewEvery = cmp.Or(v.RenewEvery, lease/3)
	v.OwnerMargin = cmp.Or(v.OwnerMargin, lease/12)
	v.OutcomeTimeout = cmp.Or(v.OutcomeTimeout, min(lease, 25*time.Second))
	v.StopTimeout = cmp.Or(v.StopTimeout, min(lease, 5*time.Second))
	v.EdgeTimeout = cmp.Or(v.EdgeTimeout, min(lease, 10*time.Second))
	v.PendingBackoff = cmp.Or(v.PendingBackoff, wait(30*time.Second))
	// This scales with the square of the lease, so that a demo's message returns soon after a person's decision.
	v.PendingBackoffMax = cmp.Or(v.PendingBackoffMax, wait(wait(time.Hour)))
	v.RelayEvery = cmp.Or(v.RelayEvery, wait(10*time.Second))
	v.ListEvery = cmp.Or(v.ListEvery, wait(time.Minute))
	v.AskBackoff = cmp.Or(v.AskBackoff, wait(30*time.Second))
	v.AskBackoffMax = cmp.Or(v.AskBackoffMax, wait(time.Hour))
	v.AskDrain = cmp.Or(v.AskDrain, 20*time.Second) // A provider gets no faster either.
	v.AskWorkers = cmp.Or(v.AskWorkers, 4)
	return v
}
