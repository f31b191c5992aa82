package operator

import (
	"time"

	"github.com/claimonce/claimonce/store"
)

// This file judges whether an action can lead to a second effect. It looks at records, never at verbs.

// inDoubt reports whether an attempt may have taken effect although the record is not completed.
func inDoubt(rec store.Record) bool {
	return rec.State == store.StateUnknown || rec.State == store.StateInProgress || rec.MayHaveEffect
}

// decisionCanPayAgain is false if the operation stays completed, because only a completion stops every repeat.
// A failure does not: it expires, and it tells a client to use a new key.
func decisionCanPayAgain(before, after store.Record) bool {
	return after.State != store.StateCompleted && (inDoubt(before) || finished(before))
}

// queueTime is how long a redriven message is assumed to wait for a worker, at most.
const queueTime = time.Hour

// redriveCanPayAgain is false only if the record shows that a message is harmless. A missing record shows nothing.
func redriveCanPayAgain(rec store.Record, now time.Time) bool {
	if rec.State == store.StateCompleted {
		return !rec.ExpiresAt.IsZero() && rec.ExpiresAt.Before(now.Add(queueTime))
	}
	return rec.State != store.StateReleased || releasedInDoubt(rec)
}

// releasedInDoubt reports whether a released record has a doubt that nobody has answered. A person's or a reconciler's
// release is such an answer. It clears FirstAttemptAt until the operation runs again.
func releasedInDoubt(rec store.Record) bool {
	return rec.MayHaveEffect && !rec.FirstAttemptAt.IsZero()
}

// releasedWithoutEffect reports whether the operation may run again, and no attempt has had an effect.
func releasedWithoutEffect(rec store.Record) bool {
	return rec.State == store.StateReleased && !rec.MayHaveEffect
}

func outcomeKnown(rec store.Record) bool { return finished(rec) || releasedWithoutEffect(rec) }
