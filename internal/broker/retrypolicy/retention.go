package retrypolicy

import "time"

// Retention limits every delay and hold of a message, because a broker deletes an old message without a dead letter.
//
// On a queue with a visibility timeout, such as SQS, the message's age decides:
//
//	the first half   Waits are as long as the other rules say.
//	the second half  No wait is longer than one visibility timeout, as in a loop that leaves failed messages alone.
//	the last tenth   A message that fails is dead-lettered.
//	the last 30 min  So is one that would wait for any other reason. This part is a twentieth at most.
//
// On a log, such as Kafka, a failing record must leave its topic at half of the retention. That leaves the other half
// to the records behind it. But it first gets 15 minutes, because its producer may have backdated its timestamp.
// A record that has not failed only waits for its turn, and never has to leave.
type Retention struct {
	Start        time.Time     // when the message entered its present queue or topic
	Period       time.Duration // 0 if it is unknown or unlimited
	Visibility   time.Duration // 0 on a log
	FailingSince time.Time     // zero if the message is not known to have failed
}

// minRetryTime is the least time for which a failing record stays in its topic.
const minRetryTime = 15 * time.Minute

// IsYoung reports whether a message may wait until t, whatever it waits for.
func (r Retention) IsYoung(t time.Time) bool { return r.Period == 0 || t.Before(r.half()) }

// IsAlmostOver reports whether the last minutes of the retention have begun.
func (r Retention) IsAlmostOver(now time.Time) bool {
	return r.Period > 0 && !now.Before(r.lastMinutes())
}

// Deadline returns from when the message must leave its queue instead of waiting. ok is false if it never must.
func (r Retention) Deadline() (deadline time.Time, ok bool) {
	failing := !r.FailingSince.IsZero()
	switch {
	case r.Period == 0:
		return time.Time{}, false
	case r.Visibility == 0:
		return later(r.half(), r.FailingSince.Add(minRetryTime)), failing
	case failing:
		return r.lastTenth(), true
	}
	return r.lastMinutes(), true
}

// IsEnding reports whether the Deadline has come.
func (r Retention) IsEnding(now time.Time) bool {
	deadline, ok := r.Deadline()
	return ok && !now.Before(deadline)
}

// Limit shortens a wait that begins at from. The message gets a last try at its Deadline.
func (r Retention) Limit(wait time.Duration, from time.Time) time.Duration {
	deadline, ok := r.Deadline()
	switch {
	case !ok:
		return wait
	case r.Visibility == 0 && from.Before(deadline):
		return min(wait, deadline.Sub(from))
	case r.Visibility == 0: // It should move to a retry topic now. If that fails, it must soon try again.
		return min(wait, minRetryTime)
	}
	wait = min(wait, max(r.half().Sub(from), r.Visibility))
	for _, t := range [...]time.Time{r.lastTenth(), r.lastMinutes()} {
		if from.Before(t) {
			return min(wait, t.Sub(from))
		}
	}
	return wait // Only a message that cannot be dead-lettered still waits now.
}

// DelayUntilMoved is for a message that the worker may not dead-letter. The queue moves it once its receives are used
// up, so it returns after a second. It returns at once if those seconds would take over half of its remaining time.
func (r Retention) DelayUntilMoved(receives ReceiveBudget, now time.Time) time.Duration {
	needed := time.Duration(receives.Limit-receives.used()+1) * time.Second
	if r.Period > 0 && needed > r.end().Sub(now)/2 {
		return 0
	}
	return time.Second
}

func (r Retention) half() time.Time { return r.Start.Add(r.Period / 2) }

func (r Retention) lastTenth() time.Time { return r.end().Add(-r.Period / 10) }

func (r Retention) lastMinutes() time.Time { return r.end().Add(-min(r.Period/20, 30*time.Minute)) }

func (r Retention) end() time.Time { return r.Start.Add(r.Period) }

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
