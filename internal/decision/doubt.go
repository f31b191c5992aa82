package decision

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store"
)

// Whether an action can lead to a second effect depends on the record, never on the verb.
//
// Three questions about an effect really differ:
//   - InDoubt: could a repeat do harm, or an expiry hide that harm? It guards every decision.
//   - DoubtIsUnanswered: must somebody still ask the provider? An answered doubt needs no second approval.
//   - RetryableWithoutEffect: is an effect ruled out, even a harmless one? Only then does a retry get new keys.

// InDoubt is [store.Record.InDoubt], so a plain error under AtLeastOnce is no doubt. It adds what a person's decision
// must also respect:
//   - An attempt or a step has no outcome yet.
//   - The outcome was once unknown. That attempt ran under a recovery that did not declare a repeat harmless.
func InDoubt(rec store.Record) bool {
	if rec.Finished() {
		return false
	}
	_, interrupted := rec.Interrupted()
	wasUnknown := rec.MayHaveEffect && rec.NeedsAttention&store.AttentionUnknown != 0
	return rec.InDoubt() || rec.State == store.StateInProgress || interrupted || wasUnknown
}

// CanPayAgain is false if the operation stays completed, because only a completion stops every repeat.
// A failure does not: it expires, and it tells a client to use a new key.
//
// New keys count even if the record shows no effect. A handler may have marked an error wrongly, or the table may have
// been restored. Then only the old key stops a second effect.
func CanPayAgain(before, after store.Record) bool {
	if after.State == store.StateCompleted {
		return false
	}
	newKeys := after.KeyEpoch != before.KeyEpoch
	return newKeys || InDoubt(before) || before.HalfDone() || before.Finished()
}

// queueTime is how long a redriven message is assumed to wait for a worker, at most.
const queueTime = time.Hour

// RedriveCanPayAgain is false only if the record shows that a message is harmless. A missing record shows nothing.
func RedriveCanPayAgain(rec store.Record, now time.Time) bool {
	if rec.State == store.StateCompleted {
		return !rec.ExpiresAt.IsZero() && rec.ExpiresAt.Before(now.Add(queueTime))
	}
	return rec.State != store.StateRetryable || DoubtIsUnanswered(rec)
}

// DoubtIsUnanswered reports whether a retryable record has a doubt that nobody has answered. A person or a reconciler
// answers it by allowing a retry. That clears FirstAttemptAt until the operation runs again.
// A reconciler that relies on the step's key has asked nobody, so that doubt stays.
func DoubtIsUnanswered(rec store.Record) bool {
	answered := rec.FirstAttemptAt.IsZero() && rec.KeyExpiresAt.IsZero()
	return rec.State == store.StateRetryable && InDoubt(rec) && !answered
}

// RetryableWithoutEffect reports whether the operation may run again, and has had no effect beyond its finished steps.
func RetryableWithoutEffect(rec store.Record) bool {
	return rec.State == store.StateRetryable && !rec.MayHaveEffect
}

// OutcomeKnown reports whether the record says for certain what has taken effect.
func OutcomeKnown(rec store.Record) bool { return rec.Finished() || RetryableWithoutEffect(rec) }

// Dismissed reports whether a person has taken the record off the attention list. Any other retryable record has a time
// at which it joins that list. An HTTP request that had no effect is the exception, so its dismissal does not show.
func Dismissed(rec store.Record) bool {
	needsNobody := !HasMessage(rec) && !rec.MayHaveEffect && !rec.HalfDone()
	return rec.State == store.StateRetryable && rec.NeedsAttention == 0 && rec.AttentionAt.IsZero() && !needsNobody
}

// HasMessage is false for an HTTP request, which only its client can repeat.
func HasMessage(rec store.Record) bool { return rec.Role != store.RoleAccept }

// OnList reports whether the record is on the attention list.
func OnList(rec store.Record, now time.Time) bool {
	return rec.NeedsAttention != 0 || rules.LongRefused(&rec, now)
}

// WaitingSince returns when a record joined the attention list. For other records it returns the last claim.
func WaitingSince(rec store.Record, now time.Time) time.Time {
	if OnList(rec, now) {
		return rec.AttentionAt
	}
	return rec.ClaimedAt
}

// MayHaveStepsLeft reports whether completing the operation by hand could skip a step.
//
// A handler of steps, or a Call, has steps even before its first mark. A plain handler under AtLeastOnce does not mark
// its first step, so there a record without marks proves nothing.
func MayHaveStepsLeft(rec store.Record) bool {
	hasSteps := len(rec.Marks) > 0 || rec.Handler != store.HandlerPlain
	mayHideAStep := rec.Mode == store.Rerun && !rec.Transactional
	return rec.State != store.StateCompleted && (hasSteps || mayHideAStep)
}

// DeclinedAfterDoubt reports whether the provider has declined the interrupted step after a doubt.
// A person who allows a retry then makes that decline count.
func DeclinedAfterDoubt(rec store.Record) bool {
	step, _ := rec.Interrupted()
	return step.Text != ""
}

// TheStep names a step in a sentence.
func TheStep(m store.Mark) string { return "step “" + m.Step + "”" }

// NoEffectLeft reports whether the record shows every effect of the operation: it is completed, or it is a Call whose
// step has finished. A delivery then cannot pay, even if the record comes from a backup.
func NoEffectLeft(rec store.Record) bool {
	return rec.State == store.StateCompleted || rules.IsCall(&rec) && rec.HalfDone()
}

// HalfDone returns a sentence that names the finished steps, or "" unless the operation is half done.
func HalfDone(rec store.Record) string {
	if !rec.HalfDone() {
		return ""
	}
	if NoEffectLeft(rec) {
		return "Its only " + TheStep(rec.Marks[0]) + " took effect."
	}
	var names []string
	for _, m := range rec.Marks {
		if m.State == store.StepFinished {
			names = append(names, "“"+m.Step+"”")
		}
	}
	return "It is half done: " + strings.Join(names, ", ") + " took effect."
}

// noteAnswer adds to an entry what a decision says about the interrupted step.
func noteAnswer(e *audit.Entry, before store.Record, ev rules.Event) {
	step, interrupted := before.Interrupted()
	answer, ok := ev.(rules.Resolve)
	if !ok || !interrupted || answer.To == store.StateCompleted {
		return
	}
	e.Step = step.Step
	e.Answer = AnswerNoEffect
	if answer.Happened {
		e.Answer = AnswerFinished
		e.ProviderID = strings.ToValidUTF8(answer.ID, "")
	} else if answer.To == store.StateRetryable && DeclinedAfterDoubt(before) {
		e.Answer = AnswerDeclined
	}
}

// WhyNotInBulk says why a person must look at a listed record alone. It returns "" for a plain exhausted job.
//
// A dismissed record expires, and then nothing shows what the operation did. Nobody reads each record of a batch, so a
// batch takes only those that have nothing to show.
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

// Listed returns the wanted records of all pages, the longest waiting first. After an error the list is partial.
func Listed(ctx context.Context, l *engine.Ledger, q store.Query, wanted func(store.Key) bool) ([]store.Record, error) {
	var found []store.Record
	for {
		page, err := l.List(ctx, q)
		for _, rec := range page.Records {
			if wanted(rec.Key) {
				found = append(found, rec)
			}
		}
		q.Page = page.Next
		if err != nil || q.Page == "" {
			slices.SortStableFunc(found, func(a, b store.Record) int { return a.AttentionAt.Compare(b.AttentionAt) })
			return found, err
		}
	}
}
