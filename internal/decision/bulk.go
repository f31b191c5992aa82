package decision

import (
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// This file judges which records may be dismissed together. A dismissed record expires, and then nothing shows what the
// operation did. Nobody reads each record of a batch, so a batch takes only those that have nothing to show.

// WhyNotInBulk says why a person must look at a listed record alone. It returns "" for a plain exhausted job.
func WhyNotInBulk(rec store.Record, r rules.Rules, now time.Time) string {
	switch {
	case rec.State == store.StateUnknown:
		return "its outcome is unknown"
	case rec.State == store.StateInProgress:
		return "it is in progress"
	case rec.Undispatched():
		return "its outgoing messages are not sent"
	case rec.HalfDone():
		return "it is half done"
	case InDoubt(rec):
		return "an attempt may have taken effect"
	case !rec.RefusedSince.IsZero(): // Also after a redrive, which leaves AttentionExhausted set.
		return "the provider refuses it"
	case rec.State != store.StateRetryable || rec.NeedsAttention&store.AttentionExhausted == 0:
		return "its attempts are not used up"
	case AwaitsNextAttempt(rec, r, now):
		return "it is running again"
	case rec.FirstAttemptAt.IsZero():
		return "its retry has not run yet"
	}
	return ""
}

// AwaitsNextAttempt reports whether the record's own worker gave it back for a retry that is not yet overdue.
// An exhausted record has no counted attempts, and a resolved one was last written by somebody else.
func AwaitsNextAttempt(rec store.Record, r rules.Rules, now time.Time) bool {
	givenBack := rec.Attempt > 0 && !rec.FirstAttemptAt.IsZero() && rec.AttentionAt.Equal(rec.OwnerWroteAt)
	return givenBack && now.Sub(rec.AttentionAt) <= r.AttentionAfter
}
