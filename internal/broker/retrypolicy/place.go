package retrypolicy

import "time"

// A Wait describes what a message is waiting for. It doesn't say where the message waits, which [Place] decides.
type Wait struct {
	// Delay is how long the message stays hidden if it returns to its queue. It should cover the whole wait, because
	// each return uses up a receive.
	Delay time.Duration
	// AtMost caps Delay, even after [ReceiveBudget.Stretch] has lengthened it. Zero means that there is no cap.
	AtMost time.Duration
	// Backoff means that an early redelivery would use up an attempt, so the delay should survive a restart.
	Backoff bool

	// Recheck is the time after which the wait may be over, or zero if it is not worth checking. The message spends
	// that time in the worker, unless it would be in the way of other messages.
	Recheck time.Duration

	// KeepIf says when the message must not use up a receive, even if it is in the way. It then waits in the worker
	// for KeepFor.
	KeepIf  KeepCondition
	KeepFor time.Duration
}

// A KeepCondition says how few receives a message must have left for the worker to keep it.
type KeepCondition uint8

// The conditions for keeping a message. The zero value never keeps it.
const (
	OnLastReceive KeepCondition = iota + 1
	NearLimit
	Always
)

// MustStay reports whether the condition of KeepIf is met.
func (w Wait) MustStay(receives ReceiveBudget) bool {
	return w.KeepIf == Always || w.KeepIf == OnLastReceive && receives.IsLast() ||
		w.KeepIf == NearLimit && receives.NearLimit()
}

// A Situation describes a delivery and the worker that has it.
type Situation struct {
	Receives   ReceiveBudget
	Visibility time.Duration
	InBatch    bool // The caller of a batch has a deadline, so the message cannot stay.
	CanPark    bool // The message can stay for its recheck without expiring, or delaying others that could run.

	// These fields matter only to [Requeue].
	SharedQueue bool
	RetryAfter  time.Duration // what is left of the provider's Retry-After
}

// A Location is where a message waits.
type Location uint8

// The results of [Place].
const (
	InQueue           Location = iota // The message is nacked.
	Kept                              // It stays in the worker, which may have to stop receiving.
	Parked                            // It stays in the worker, which keeps receiving.
	InDeadLetterQueue                 // It can neither stay nor be delivered again.
)

// A Placement says where a message waits, and for how long.
type Placement struct {
	Location Location
	Delay    time.Duration
	// RequeueDelay is the delay of a Parked message that has to return to its queue after all, as in a shutdown.
	RequeueDelay time.Duration
}

// maxRecheck is the longest time that a message stays for a recheck. It is well within [MaxDelay], after which SQS
// redelivers even a message whose visibility is being extended.
const maxRecheck = MaxDelay / 2

// Place decides whether a message waits in the worker, returns to its queue, or becomes a dead letter.
func Place(w Wait, s Situation, jitter Jitter) Placement {
	p := placeWithoutRecheck(w, s, jitter)
	if w.Recheck <= 0 || w.Recheck > maxRecheck || s.InBatch || !s.CanPark {
		return p
	}
	if p.Location == InDeadLetterQueue {
		return Placement{Location: Parked, Delay: w.Recheck}
	}
	return Placement{Location: Parked, Delay: min(w.Recheck, p.Delay), RequeueDelay: p.Delay}
}

func placeWithoutRecheck(w Wait, s Situation, jitter Jitter) Placement {
	switch {
	case w.MustStay(s.Receives) && !s.InBatch:
		return Placement{Location: Kept, Delay: w.KeepFor}
	case s.Receives.IsLast():
		return Placement{Location: InDeadLetterQueue}
	}
	delay := s.Receives.Stretch(w.Delay, s.Visibility, jitter)
	if w.AtMost > 0 {
		delay = min(delay, w.AtMost)
	}
	return Placement{Location: InQueue, Delay: delay}
}
