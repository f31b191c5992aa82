package rules

import (
	"time"

	"github.com/claimonce/claimonce/store"
)

// Restorable reports whether an owner may write its own copy of the record over the stored one. That is so if the store
// has lost the owner's writes and nobody has claimed since: the record was deleted, or restored from a backup.
func Restorable(own, stored *store.Record, ev Event, now time.Time) bool {
	// After the window, a missing record may be a successor's that has expired.
	until := own.LockedUntil.Add(own.Window)
	_, renews := ev.(Renew)
	if _, begins := ev.(Begin); renews || begins {
		until = own.LockedUntil // These allow an effect, so they need a lease that nobody can have taken over.
	}
	switch {
	case own.State != store.StateInProgress || !now.Before(until):
		return false
	case stored.State == store.StateAbsent:
		return true
	case stored.Owner == own.Owner:
		return stored.State == store.StateInProgress && len(stored.Marks) <= len(own.Marks) &&
			(stored.OwnerWroteAt.Before(own.OwnerWroteAt) || len(stored.Marks) < len(own.Marks))
	}
	earlierAttempt := stored.CreatedAt.Equal(own.CreatedAt) && stored.Fence < own.Fence
	decidedSince := stored.Generation > own.Generation || stored.ReplyEpoch > own.ReplyEpoch ||
		stored.ReplyEpoch == own.ReplyEpoch && stored.State == store.StateCompleted
	return earlierAttempt && !decidedSince
}
