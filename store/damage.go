package store

import (
	"fmt"
	"time"
)

// Validate returns [ErrNewerSchema] or [ErrDamaged] if the record cannot be trusted.
// A missing or impossible field must never make a key look free.
func (r Record) Validate() error {
	open := r.State == StateInProgress || r.State == StateUnknown
	var missing string
	switch {
	case r.Schema > SchemaVersion:
		return ErrNewerSchema
	case r.State == StateAbsent:
		return nil
	case r.Revision == "":
		missing = "revision"
	case r.Imported() && r.State != StateCompleted: // It would run any request under the first one's keys.
		return fmt.Errorf("%w: it is imported but %s; restore its state", ErrDamaged, r.State)
	case r.Fingerprint == "" && !r.Imported() && (open || r.ReplyEpoch == 0):
		// An operator's forget drops it and raises the epoch.
		missing = "fingerprint"
	case open && r.LockedUntil.IsZero():
		missing = "locked_until"
	case open && r.Owner == "":
		missing = "owner"
	case open && r.Mode == 0:
		missing = "mode"
	case r.State == StateInProgress && r.FirstAttemptAt.IsZero():
		missing = "first_attempt_at"
	default:
		return validateTimes(&r, open)
	}
	return fmt.Errorf("%w: it is %s but has no %s; restore that attribute", ErrDamaged, r.State, missing)
}

// validateTimes checks the times that decide whether an operation may run again.
func validateTimes(r *Record, open bool) error {
	// ClaimedAt alone is not enough, because the clock may have been set back since the claim. While a record is in
	// progress, its lease always ends after the owner's last write.
	endsBeforeClaim := r.State == StateInProgress &&
		r.LockedUntil.Before(r.ClaimedAt) && r.LockedUntil.Before(r.OwnerWroteAt)
	var wrong string
	switch {
	case open && (endsBeforeClaim || inAnotherUnit(r.LockedUntil)):
		wrong = "locked_until"
	case (open || r.State == StateRetryable) && inAnotherUnit(r.FirstAttemptAt):
		wrong = "first_attempt_at"
	case (open || r.State == StateRetryable) && inAnotherUnit(r.RefusedSince):
		wrong = "refused_since"
	default:
		return nil
	}
	return fmt.Errorf("%w: its %s is impossible; restore it, in the same unit as claimed_at", ErrDamaged, wrong)
}

// inAnotherUnit recognises seconds or microseconds that were read as milliseconds.
func inAnotherUnit(t time.Time) bool {
	const earliest, latest = 100_000_000, 100_000_000_000 // the years 1973 and 5138, in seconds
	return !t.IsZero() && (t.Unix() < earliest || t.Unix() > latest)
}
