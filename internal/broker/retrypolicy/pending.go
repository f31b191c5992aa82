package retrypolicy

import "time"

// Pending describes an unfinished operation to a caller that retries by itself, such as dedupe.Do or an HTTP client. A
// time that does not apply is zero or negative.
type Pending struct {
	Age              time.Duration // time since the last attempt began
	IsRunning        bool          // That attempt has not ended yet.
	LeaseLeft        time.Duration // time left on its lease, if it is running
	UntilFirstLookup time.Duration // time until an unknown outcome can first be looked up
	UntilResend      time.Duration // time until a payment that was not found can be resent
	UntilNextLookup  time.Duration // time left on a reconciler's lease, which covers its backoff or a hold
}

// RedeliveryDelay returns when a message should come back. It covers the whole wait, because each return uses up a
// receive.
func (p Pending) RedeliveryDelay(jitter Jitter) time.Duration {
	switch {
	case p.UntilFirstLookup > 0:
		return min(DelayUntilLookupIsDue(p.UntilFirstLookup, jitter), time.Hour)
	case p.UntilResend > 0:
		return min(DelayUntilLookupIsDue(p.UntilResend, jitter), MaxDelay)
	case p.UntilNextLookup > 0: // A backoff and a hold grow by themselves, so don't double them.
		return min(max(p.UntilNextLookup, time.Second), time.Hour)
	}
	return min(max(p.LeaseLeft, p.Age, time.Second), time.Hour) // Waiting for Age doubles the delay each time.
}

// PollDelay returns when an HTTP client should come back. An early request costs little, and most handlers finish long
// before their lease expires, so the delay starts short and grows with the attempt's age.
func (p Pending) PollDelay() time.Duration {
	const longest = 30 * time.Second
	delay := min(p.Age/2, longest)
	switch {
	case p.UntilResend > 0: // An earlier request can only find the payment.
		return p.UntilResend + time.Second
	case p.UntilFirstLookup > 0: // A request after that performs the lookup.
		return min(delay, p.UntilFirstLookup+time.Second)
	case p.IsRunning:
		return min(delay, p.LeaseLeft)
	}
	return delay
}
