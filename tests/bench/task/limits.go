package task

import (
	"errors"
	"time"
)

// Limits are what a payment provider documents about itself. A contender that is given limits is tuned: it derives its
// settings from them. With the zero value, it is untuned.
type Limits struct {
	MaxLatency time.Duration // how long a request can take to appear in the provider's search results
	KeyTTL     time.Duration // how long the provider remembers an idempotency key
}

// These durations are quoted in docs/benchmarks.md.
const (
	CallTimeout    = 30 * time.Second // limits each request to the provider
	HandlerTimeout = 45 * time.Second // limits each attempt of a tuned contender other than claimonce
	Day            = 5 * time.Minute  // stands in for 24 hours, because trials run in real time

	// SearchRetryDelay is how long a tuned contender waits after a failed search. At this rate, the 100 receives that
	// a queue allows outlast the longest outage.
	SearchRetryDelay = 10 * time.Second
)

// DefaultWait is claimonce's default MaxSearchLag, which extends the time limits of a run under [LookupAndWait].
const DefaultWait = time.Hour

// Known reports whether the contender was given any limit.
func (l Limits) Known() bool { return l != Limits{} }

// RetryDelay returns how long after the start of an attempt a search can be trusted, or 0 if that is not known.
func (l Limits) RetryDelay() time.Duration {
	if l.MaxLatency == 0 {
		return 0
	}
	return HandlerTimeout + l.MaxLatency
}

// RetriesEarly reports whether an attempt that failed with err is retried after [SearchRetryDelay]. An attempt whose
// search failed has sent nothing, and it began only after the wait for any earlier request, so it need not wait again.
func (l Limits) RetriesEarly(err error) bool { return l.Known() && errors.Is(err, errSearchFailed) }

// keyMayExpire reports whether the provider could forget the key of r before an attempt that starts now has ended.
func (l Limits) keyMayExpire(r Refund) bool {
	return l.KeyTTL > 0 && time.Since(time.Unix(r.RequestedAt, 0))+HandlerTimeout > l.KeyTTL
}
