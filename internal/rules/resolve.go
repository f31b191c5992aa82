package rules

import (
	"time"

	"github.com/claimonce/claimonce/store"
)

// This file has the rules for reconcilers and operators. A wrong "not committed" would repeat an effect, so a
// reconciler must take the record before it asks the provider.

const (
	whyAbsent = "nothing is stored under this key (any more), so there is nothing to decide"
	whyAlive  = "its owner is presumed alive"
)

func (m *machine) take(e Take) Decision {
	if m.absent() {
		return m.refuse(whyAbsent)
	}
	switch m.rec.State {
	case store.StateUnknown:
		if m.rec.NeedsAttention&store.AttentionDeclined != 0 {
			return m.refuse("it was declined after an attempt in doubt, so a person must resolve it")
		}
		if m.rec.TakenBy != "" && m.rec.TakenBy != e.Token && !m.now.After(m.rec.TakenUntil.Add(m.SkewMargin)) {
			return m.refuseUntil(m.rec.TakenUntil, "another reconciler has it")
		}
		return m.write(m.taken(clone(m.rec), e), OutcomeApplied)
	case store.StateInProgress:
		return m.takeAbandoned(e)
	case store.StateReleased:
		return m.takeForsaken()
	case store.StateAbsent, store.StateCompleted, store.StateFailed:
	}
	return m.refuse("its outcome is known")
}

// takeForsaken puts a released record on the attention list if no message came for it. It may still run.
func (m *machine) takeForsaken() Decision {
	switch {
	case m.rec.NeedsAttention != 0 || m.rec.AttentionAt.IsZero():
		return m.refuse("it may run again, so send its message again; a person may also resolve or override it")
	case !m.now.After(m.rec.AttentionAt.Add(m.SkewMargin)):
		return m.refuseUntil(m.rec.AttentionAt, "it may run again, and waits for its message")
	}
	next := clone(m.rec)
	next.NeedsAttention, next.AttentionAt = store.AttentionExhausted, m.now
	d := m.write(next, OutcomeApplied)
	d.Note = NoteForsaken
	return d
}

func (m *machine) takeAbandoned(e Take) Decision {
	if !m.leaseOver() {
		return m.refuseUntil(m.rec.LockedUntil, whyAlive)
	}
	next := clone(m.rec)
	var d Decision
	switch {
	case !rerunAllowed(next):
		// Once the record is unknown, the owner's late Begin is refused.
		d = m.write(m.taken(m.toUnknown(next, reasonAbandoned), e), OutcomeApplied)
	case m.now.After(next.LockedUntil.Add(m.SkewMargin + m.AttentionAfter)):
		// The operation may run again, but its message seems to be gone. A person must look.
		next.MayHaveEffect = next.MayHaveEffect || hidesEffects(next)
		d = m.write(m.exhausted(next, reasonAbandoned), OutcomeApplied)
	default:
		return m.refuse("its lease is over, and the next delivery of its message will run it again")
	}
	d.Note = NoteAbandoned
	return d
}

// taken raises the generation now, not with the answer. The owner could release the record in between, and the next
// attempt would then use a voided key.
func (m *machine) taken(next *store.Record, e Take) *store.Record {
	if next.TakenBy != e.Token {
		next.Questions++
		if e.Voids {
			next.Generation++
		}
	}
	next.TakenBy, next.TakenUntil = e.Token, m.after(e.For)
	return next
}

func (m *machine) resolve(e Resolve) Decision {
	byOperator := e.Operator != ""
	switch {
	case m.absent():
		return m.refuse(whyAbsent)
	case e.To != store.StateCompleted && e.To != store.StateFailed && e.To != store.StateReleased:
		return m.refuse("an answer is completed, failed or released, not " + e.To.String())
	case m.rec.State == store.StateInProgress && !m.leaseOver():
		return m.refuseUntil(m.rec.LockedUntil, whyAlive)
	case m.rec.State == store.StateCompleted || m.rec.State == store.StateFailed:
		return m.refuse("its outcome is known; a person may overrule it with Override, as claimonce release does")
	case !byOperator && (m.rec.State != store.StateUnknown || e.Token == "" || e.Token != m.rec.TakenBy):
		return m.refuse("it is not taken by this reconciler; take it first")
	case m.rec.State == store.StateReleased && e.To == store.StateReleased:
		return m.refuse("it is released already")
	case e.To == store.StateFailed && !e.Voided && !byOperator:
		return m.refuse("a request in flight may still take effect, so answer released; " +
			"only a person or a reconciler that voids may answer failed")
	}
	next := clone(m.rec)
	if m.rec.State == store.StateReleased {
		next.Owner = e.NewOwner
	}
	switch e.To { //nolint:exhaustive // see above
	case store.StateCompleted:
		return m.write(m.toCompleted(next, e.Result), OutcomeApplied)
	case store.StateFailed:
		return m.write(m.toFailed(next, e.Reason), OutcomeApplied)
	}
	next.MayHaveEffect = !e.Voided || byOperator
	next.NeedsAttention |= store.AttentionUnknown
	next.FirstAttemptAt = time.Time{}
	return m.write(m.toReleased(next, e.Reason, 0), OutcomeApplied)
}

func (m *machine) override(e Override) Decision {
	open := m.rec.State == store.StateUnknown || m.rec.State == store.StateInProgress
	next := clone(m.rec)
	switch {
	case m.absent():
		return m.refuse(whyAbsent)
	case m.rec.State == store.StateInProgress && !m.leaseOver():
		return m.refuseUntil(m.rec.LockedUntil, whyAlive)
	case e.Action == ActionRelease:
		return m.overridden(next, e)
	case e.Action == ActionCorrect:
		return m.correct(e)
	case e.Action == ActionForget && open:
		return m.refuse("it may have had an effect: resolve it first, then forget it")
	case e.Action == ActionForget:
		next.Fingerprint = ""
		return m.overridden(next, e)
	case e.Action == ActionDismiss && m.rec.Undispatched(): // The messages were sent by hand, or are unwanted.
		return m.write(m.sent(next), OutcomeApplied)
	case e.Action == ActionDismiss && m.rec.State == store.StateReleased:
		next.NeedsAttention, next.AttentionAt, next.ExpiresAt = 0, time.Time{}, m.expiry(next)
		return m.write(next, OutcomeApplied)
	case e.Action == ActionDismiss:
		return m.refuse("only a released record or unsent messages can be dismissed; resolve an unknown outcome")
	}
	return m.refuse("there is no such action")
}

// correct replaces a stored result. The record stays completed throughout, so no duplicate can run.
func (m *machine) correct(e Override) Decision {
	switch {
	case m.rec.State != store.StateCompleted:
		return m.refuse("only a completed operation has a result to correct")
	case e.Result == nil || len(e.Result.Outgoing) > 0:
		return m.refuse("a correction needs a Result without outgoing messages")
	case m.rec.Undispatched():
		return m.refuse("its messages are not sent yet; wait for that, or dismiss them")
	case m.rec.Result != nil && m.rec.Result.Replay != store.ReplayStored:
		return m.refuse("its handler forbids storing the result")
	}
	next := withoutResult(clone(m.rec))
	if m.rec.Outgoing > 0 {
		// The sent messages go with the old result. A late repeat of the owner's completion must not bring them back.
		next.Owner = e.NewOwner
	}
	return m.write(m.toCompleted(next, e.Result), OutcomeApplied)
}

// overridden starts a new series of attempts. The old owner can no longer report.
func (m *machine) overridden(next *store.Record, e Override) Decision {
	if m.rec.State == store.StateUnknown || m.rec.State == store.StateInProgress {
		next.NeedsAttention |= store.AttentionUnknown
	}
	noEffect := m.rec.State == store.StateFailed || m.rec.State == store.StateReleased && !m.rec.MayHaveEffect
	if noEffect || m.rec.State == store.StateCompleted {
		// The provider would answer the old keys from memory. After a doubt, that memory prevents a second effect.
		next.KeyEpoch++
	}
	next.MayHaveEffect = !noEffect
	next.Owner, next.Attempt, next.FirstAttemptAt = e.NewOwner, 0, time.Time{}
	next.Marks = nil
	next.ReplyEpoch++
	return m.write(m.toReleased(next, e.Reason, 0), OutcomeApplied)
}

func (m *machine) sent(next *store.Record) *store.Record {
	next.DispatchedAt, next.AttentionAt = m.now, time.Time{}
	if next.ExpiresAt.IsZero() {
		next.ExpiresAt = m.expiry(next)
	}
	return next
}

// dispatched records that the messages were sent, unless an override or another run has replaced them since.
func (m *machine) dispatched(e Dispatched) Decision {
	switch {
	case m.absent() || m.rec.State != store.StateCompleted || !m.owns(e.Owner) || m.rec.ReplyEpoch != e.Epoch:
		return m.stay(OutcomeLost)
	case !m.rec.Undispatched():
		return m.stay(OutcomeRepeated)
	}
	return m.write(m.sent(clone(m.rec)), OutcomeApplied)
}
