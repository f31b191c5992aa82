package away

import (
	"time"

	"github.com/claimonce/claimonce/internal/retry"
)

// shortest keeps jitter from turning a delay into none, because brokers count whole seconds.
const shortest = 500 * time.Millisecond

// A Backoff is the user's setting for failed attempts.
type Backoff struct{ First, Max time.Duration }

// AfterFailure doubles with each attempt, counted from 1. Jitter takes off at most half, so the attempts always outlast
// an outage of a known length.
func (b Backoff) AfterFailure(attempt int) time.Duration {
	d := retry.Doubled(b.First, b.Max, attempt-1)
	return min(max(retry.Jitter(d), shortest), d)
}

// AfterPanic is for the head of a group. A panic is no outage, so all attempts fit into 25 minutes.
func (b Backoff) AfterPanic(attempt, attempts int) time.Duration {
	return min(b.AfterFailure(attempt), 25*time.Minute/time.Duration(attempts))
}

// AfterSetupFault grows with the fault's age, because such an attempt is not counted and its back-off would not grow.
// A day takes about 60 deliveries.
func AfterSetupFault(backoff, age time.Duration) time.Duration {
	return max(backoff, min(age, 30*time.Minute))
}

// AfterRefusal is the least time that a worker holds a refused message before it tries again. It grows with the wait.
//
// In an outage it stays short, because each try may be the one that finds the provider back. If its class has succeeded
// meanwhile, the refusal is probably meant for this message alone, and its tries should not crowd out others.
func AfterRefusal(held time.Duration, alone bool) time.Duration {
	longest := 10 * time.Second
	if alone {
		longest = 5 * time.Minute
	}
	return retry.Jitter(min(time.Second+held/4, longest))
}

// AtLeast is for a wait of a known length, such as the rest of a lease. It is between a second and an hour.
func AtLeast(wait time.Duration) time.Duration {
	return retry.Spread(min(max(wait, time.Second), time.Hour))
}

// WhileBusy lasts as long as the other run has, so a long run costs few redeliveries. But that run may be dead.
// So it lasts at most the rest of the lease, doubled for each delivery that has started no attempt.
func WhileBusy(leaseLeft, ran time.Duration, receives, attempts int) time.Duration {
	if receives > 0 {
		ran = min(ran, retry.Doubled(leaseLeft, time.Hour, receives-attempts))
	}
	return AtLeast(max(leaseLeft, ran))
}

// UntilAnswer lasts until the reconciler has probably had the answer to its next question.
// The margin grows with the wait, because a message that comes too early must wait for the question after.
func UntilAnswer(untilQuestion time.Duration) time.Duration {
	margin := min(max(untilQuestion/10, 5*time.Second), time.Minute)
	return untilQuestion + margin + retry.UpTo(margin)
}

// AsLongAgain doubles a wait whose end nobody knows.
func AsLongAgain(waited, least, most time.Duration) time.Duration {
	return retry.Spread(min(max(waited, least), most))
}

// WhileUnsent is a back-off by time, because no record counts the failed sends.
func WhileUnsent(waited, least, most time.Duration) time.Duration {
	return max(retry.Jitter(min(max(waited, least), most)), shortest)
}

// OverKeyLimit lasts until the tenant may make a key. Its least value doubles with each delivery, to keep those few.
func OverKeyLimit(wait time.Duration, receives int) time.Duration {
	return AtLeast(max(wait, retry.Doubled(2*time.Second, time.Hour, receives-1)))
}

// BehindSlowHead lasts as long again as the head of the lane has taken.
func BehindSlowHead(waited time.Duration) time.Duration { return AtLeast(waited) }

// UntriedInBatch lets the rest of a batch that was too large return in portions, numbered from 0. If it all returned at
// once, it would make the next such batch, until SQS dead-letters messages that nobody has tried.
// Portions can meet again in a batching window, so each further delivery spreads them wider.
func UntriedInBatch(portion int64, batchTime time.Duration, receives int) time.Duration {
	const longest = Longest / 2
	apart := retry.Doubled(min(batchTime, longest), longest, 2*(receives-1))
	return (time.Duration(portion) * apart % longest).Truncate(time.Second)
}

// AfterRefusedLetter is for a message that the dead-letter queue will not take until a person acts.
const AfterRefusedLetter = 5 * time.Minute
