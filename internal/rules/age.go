package rules

import (
	"errors"
	"fmt"
	"time"

	"github.com/claimonce/claimonce/store"
)

// This file keeps an old request from running again after the record of its first run has expired.

// ErrOlderThanWindow is the error of [Rules.CheckAge].
var ErrOlderThanWindow = errors.New("older_than_window")

// DefaultWindow covers SQS, which can keep a message for 14 days, and a FIFO dead-letter queue for 14 more.
const DefaultWindow = 29 * 24 * time.Hour

// MaxAge is the age of the oldest operation that may still get a new record.
//
// It trusts no window beyond the default, because the window may have been raised since the operation first ran.
// That happens unseen if a window follows a topic's retention.
func (r Rules) MaxAge() time.Duration { return min(r.Window, DefaultWindow) - 2*r.SkewMargin }

// CheckAge returns [ErrOlderThanWindow] if an operation is so old that the record of its first run may have expired.
func (r Rules) CheckAge(made, now time.Time) error {
	oldest := r.MaxAge()
	if now.Sub(made) <= oldest {
		return nil
	}
	return fmt.Errorf("%w: made at %s, which is more than %v ago",
		ErrOlderThanWindow, made.UTC().Format(time.RFC3339), oldest)
}

const whyTooOld = "it is older than the window, so its first record may have expired"

// TooOld reports whether a request must not run for its age. rec is its record, which may be absent. runBy is the
// request's time plus [Rules.MaxAge], or zero if its age does not count.
//
// A record from before runBy is the request's first, so the age does not matter. A later one may have replaced an
// expired record, and proves nothing. But work that it has begun must still go on, and so must a retry that a person
// has allowed.
func TooOld(rec *store.Record, runBy, now time.Time) bool {
	switch {
	case runBy.IsZero():
		return false
	case rec.State == store.StateAbsent:
		return !now.Before(runBy.Truncate(time.Millisecond)) // The rules keep times to the millisecond.
	}
	mayRun := rec.State == store.StateRetryable || rec.State == store.StateInProgress
	return mayRun && rec.CreatedAt.After(runBy) && !mustGoOn(rec)
}

// mustGoOn reports whether a record's own request has begun its work, or a person has allowed its retry.
// A harmless effect counts too. Otherwise nothing could let its request run, because a person can allow the retry of a
// retryable record only if that has had no effect.
func mustGoOn(rec *store.Record) bool {
	if rec.Fingerprint == "" { // A forgotten record takes any request, also one whose first record has expired.
		return false
	}
	return rec.ReplyEpoch > 0 || rec.HalfDone() || rec.MayHaveEffect
}
