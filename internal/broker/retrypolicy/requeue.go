package retrypolicy

import (
	"cmp"
	"time"
)

// This file covers the waits that are not the message's own fault.

// OutageWait returns the wait of a message that found the provider or the store unavailable. A worker keeps it, so
// that the retries use no receives, and only a batch returns it to its queue. For waited and alone, see
// [UnavailableDelay].
func OutageWait(receives ReceiveBudget, retryAfter, waited time.Duration, alone bool) Wait {
	const smallLimit = 5
	receives.Limit = cmp.Or(receives.Limit, smallLimit) // The outage may have kept the source from reading its limit.
	return Wait{
		Delay:  max(retryAfter, receives.OutageDelay()),
		KeepIf: Always, KeepFor: max(retryAfter, UnavailableDelay(waited, alone)),
	}
}

// A Cause is the reason why a worker cannot keep a message.
type Cause uint8

// The causes for [Requeue].
const (
	StopOrPause      Cause = iota // The worker is shutting down or pausing, or its batch is out of time.
	Overflow                      // Too many messages are parked, and this one is merely waiting for a busy route.
	OverflowInOutage              // Too many messages are parked, and failures are delaying this one.
	RetentionEnding               // The message has reached its [Retention.Deadline].
)

// Requeue returns the nack for a message that the worker cannot keep. Unlike [Place], it never chooses a dead letter,
// because the worker rereads the receive limit before it gives up on a message that has not failed.
func Requeue(cause Cause, s Situation, jitter Jitter) (delay time.Duration, keepOrder bool) {
	switch {
	case cause == StopOrPause && s.InBatch: // The batch staggers such messages itself; see BatchTimeoutDelay.
		return 0, false
	case cause == StopOrPause:
		delay = s.Receives.StopOrPauseDelay()
	case cause == RetentionEnding: // Retention decides where it goes.
	// On Kafka, a nacked message waits in the source's memory. A redelivery is free, so the delay need not grow.
	case !s.SharedQueue && s.Receives.Limit == 0:
		delay = ReceiveBudget{Used: 1}.OutageDelay()
	case cause == Overflow:
		delay = s.Receives.OutageDelay()
	default: // Let the message survive the outage for as long as it would in a plain receive loop.
		delay = s.Receives.Stretch(s.Receives.OutageDelay(), s.Visibility, jitter)
	}
	return max(delay, s.RetryAfter), true
}
