// Package away is the one place that says how long a message stays away before its next try.
//
// A queue dead-letters a message at its receive limit, whether or not anybody has tried it. So a message that goes back
// through no fault of its own must stay away long enough. [Receives] has those rules:
//
//	an outage, beyond the waiting room or in a batch    Receives.InOutage        15 s to 1 h, by the receives left
//	a stop, a pause, or a poll that nobody collects     Receives.AfterHandBack   at once, or 25 s, 200 s, 16 min
//	a type that the worker does not know                Receives.UntilDeploy     until it is 30 min old
//	a failure in a batch                                Receives.AfterFailureInBatch
//
// In the other cases the message waits for something of its own (reasons.go):
//
//	its attempt has failed                              Backoff.AfterFailure, Backoff.AfterPanic, AfterSetupFault
//	it was refused, and the worker holds it             AfterRefusal
//	another worker runs its operation                   WhileBusy, AtLeast
//	its outcome is unknown                              UntilAnswer, AsLongAgain
//	its outgoing messages are unsent                    WhileUnsent
//	its tenant makes too many keys                      OverKeyLimit
//	its lane's head is slow                             BehindSlowHead
//	its batch had no time left                          UntriedInBatch
//	its dead letter was refused                         AfterRefusedLetter
//
// Most delays have a random part, so that messages that left together do not return together.
package away

import (
	"cmp"
	"math"
	"time"

	"github.com/claimonce/claimonce/internal/retry"
)

// Longest is the most that a header or an error can ask for. SQS hides no message longer.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/sqs-visibility-timeout.html
const Longest = 12 * time.Hour

// Receives says how many deliveries a message has had, and how many its queue allows. A Limit of 0 means no limit.
type Receives struct{ Used, Limit int }

// lastReceives are kept for failures and restarts.
const lastReceives = 4

// used counts the present delivery even if the broker does not.
func (r Receives) used() int { return max(r.Used, 1) }

// Spare reports whether the message may go back only to save time. That may use a quarter of its receives.
func (r Receives) Spare() bool { return r.Limit == 0 || r.used() <= r.Limit/4 }

// Last reports whether this is one of the last four deliveries. The message must then not go back to make room.
func (r Receives) Last() bool { return r.Limit > 0 && r.Limit-r.used() < lastReceives }

// InOutage is the delay of a message that an outage sends back.
//
// It grows by a constant factor, from 15 s after the first receive to an hour before the last, and by at least 15 s a
// time. So a short outage delays a message little, while 5 receives last 71 minutes and 100 last 25 hours.
// Without a limit it grows as with 100, since each receive is a call that costs money.
func (r Receives) InOutage() time.Duration {
	const first, last = 15 * time.Second, time.Hour
	n, rungs := float64(r.used()), float64(max(cmp.Or(r.Limit, 100)-2, 1))
	most := float64(last / first)
	factor := min(max(n, math.Pow(most, (n-1)/rungs)), most)
	return min(retry.Spread(time.Duration(factor*float64(first))), last)
}

// AfterHandBack is the delay of a message that a worker gives up because it stops or pauses.
//
// With a receive to spare, the next worker should get it at once. Otherwise it must outlast the last polls of other
// stopping workers, and then the deploy, because each of them would cost it a receive.
func (r Receives) AfterHandBack() time.Duration {
	if r.Spare() || r.used() >= r.Limit { // After the last delivery, waiting only delays the dead letter.
		return 0
	}
	beyondSpare := r.used() - r.Limit/4
	return retry.Spread(retry.Doubled(25*time.Second, 16*time.Minute, 3*(beyondSpare-1)))
}

// AfterFailureInBatch lengthens a back-off before each of the last four deliveries.
// A batch cannot hold its messages, and a back-off of seconds would use those deliveries up in a short outage.
func (r Receives) AfterFailureInBatch(backoff time.Duration) time.Duration {
	if left := r.Limit - r.used(); left < 1 || left > lastReceives {
		return backoff
	}
	return max(backoff, r.InOutage())
}

// UntilDeploy is the delay of a message whose type a newer worker may know. ok is false once the wait is over.
//
// The wait counts from the sending. Otherwise the waits of one group's messages would add up. It also ends with the
// last receive, so that the dead letter is ours and says why.
func (r Receives) UntilDeploy(sentAt, now time.Time) (delay time.Duration, ok bool) {
	const deployTime, receivesInDeployTime = 30 * time.Minute, 7
	left := deployTime - now.Sub(sentAt)
	if sentAt.IsZero() || left > deployTime { // Without a time that can be trusted, only the receives can tell.
		left = deployTime
		if r.used() > receivesInDeployTime {
			return 0, false
		}
	}
	if left <= 0 || r.Limit > 0 && r.used() >= r.Limit {
		return 0, false
	}
	delay = r.AfterFailureInBatch(retry.Spread(retry.Doubled(15*time.Second, deployTime, r.used()-1)))
	return min(delay, left), true
}
