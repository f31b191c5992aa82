package dedupe

import (
	"cmp"
	"strings"
	"time"
)

// This file has the rules for the owner, who holds the token of the last claim. Ownership outlasts the lease and ends
// when the token is replaced, because a late report is better evidence than any guess.

func (m *machine) renew(e Renew) decision {
	if m.absent() || m.rec.State != StateInProgress || !m.owns(e.Owner) {
		return m.stay(OutcomeLost)
	}
	next := m.owned(e.Undone)
	next.LockedUntil = m.after(m.Lease)
	return m.write(next, OutcomeApplied)
}

func (m *machine) begin(e Begin) decision {
	if m.absent() || m.rec.State != StateInProgress || !m.owns(e.Owner) {
		return m.stay(OutcomeLost)
	}
	if m.providerForgot(m.rec.MayHaveEffect) {
		// The claim came in time, but by now the provider would treat the effect as a new one.
		return m.stay(OutcomeLost)
	}
	if m.rec.Mode == Rerun {
		return m.stay(OutcomeApplied) // This mode needs no marks.
	}
	next := m.owned(e.Undone)
	next.LockedUntil = m.after(m.Lease)
	if i := markIndex(next.Marks, e.Step); i >= 0 {
		next.Marks[i].Undone = false
		return m.write(next, OutcomeRepeated)
	}
	next.Marks = append(next.Marks, Mark{Step: e.Step, At: m.now})
	return m.write(next, OutcomeApplied)
}

func (m *machine) complete(e Complete) decision {
	if m.rec.State == StateCompleted && m.owns(e.Owner) {
		if m.knowsMore(e.Result) {
			d := m.write(m.toCompleted(m.owned(e.Undone), e.Result), OutcomeApplied)
			if d.Next.Outgoing > 0 { // Its messages will go out late.
				d.Note = NoteContradicted
			}
			return d
		}
		return m.stay(OutcomeRepeated)
	}
	if m.absent() || m.rec.State == StateCompleted || !m.owns(e.Owner) {
		d := m.stay(OutcomeLost)
		d.Note = NoteEffectByLostOwner
		return d
	}
	next := m.owned(e.Undone)
	var note Note
	switch m.rec.State {
	case StateReleased, StateFailed:
		// Somebody resolved it differently, but nobody has claimed it since. The owner knows better.
		note = NoteContradicted
	case StateInProgress, StateUnknown:
		if next.Mode == RerunUnlessBegun && len(next.Marks) == 0 {
			note = NoteNothingBegun
		}
	case StateAbsent, StateCompleted:
	}
	d := m.write(m.toCompleted(next, e.Result), OutcomeApplied)
	d.Note = note
	return d
}

// knowsMore reports whether the owner brings a result or messages that whoever resolved the record did not have.
func (m *machine) knowsMore(res *Result) bool {
	if m.rec.Outgoing > 0 || res == nil {
		return false
	}
	return len(res.Outgoing) > 0 || notKnown(m.rec.Result) && !notKnown(res)
}

func notKnown(res *Result) bool { return res == nil || res.Omitted == OmittedNotKnown }

func (m *machine) fail(e Fail) decision {
	if m.rec.State == StateFailed && m.owns(e.Owner) {
		return m.stay(OutcomeRepeated)
	}
	if !m.reportable(e.Owner) {
		return m.stay(OutcomeLost)
	}
	next := m.owned(e.Undone)
	next.MayHaveEffect = next.MayHaveEffect || e.Partial && hidesEffects(next)
	switch {
	case countOpen(next.Marks) > 1:
		// The failure concerns only the last step. Earlier steps may have taken effect.
		return m.suspected(next, declined(e.Reason, "step"), false)
	case next.MayHaveEffect:
		return m.declinedInDoubt(next, declined(e.Reason, "attempt"))
	}
	next = m.toFailed(next, e.Reason)
	next.Result = cloneResult(e.Result)
	return m.write(next, OutcomeApplied)
}

// declinedInDoubt hands the record to a person, because "failed" would promise that no attempt had an effect.
// A reconciler cannot help: its look-up would release the operation, and the provider would decline it again.
func (m *machine) declinedInDoubt(next *Record, reason string) decision {
	switch {
	case next.Mode == Rerun: // This mode allows another run, so a redrive needs no release.
		return m.write(m.exhausted(next, reason), OutcomeExhausted)
	case next.NeedsAttention&AttentionDeclined != 0:
		return m.stay(OutcomeRepeated)
	}
	next = m.toUnknown(next, reason)
	next.NeedsAttention |= AttentionDeclined
	return m.write(next, OutcomeApplied)
}

// declined explains why a permanent error did not make the record failed.
func declined(reason, earlier string) string {
	tail := " (declined, but an earlier " + earlier + " may have taken effect)"
	if len(reason)+len(tail) > maxReason {
		reason = strings.ToValidUTF8(reason[:maxReason-len(tail)], "")
	}
	return reason + tail
}

// reportable reports whether this owner may still record an outcome.
func (m *machine) reportable(owner string) bool {
	return !m.absent() && m.owns(owner) && (m.rec.State == StateInProgress || m.rec.State == StateUnknown)
}

// suspected makes the outcome unknown. A draining worker's attempt is not counted, or a deployment could use up the
// last attempt.
func (m *machine) suspected(next *Record, reason string, draining bool) decision {
	if m.rec.State == StateUnknown {
		return m.stay(OutcomeRepeated)
	}
	if draining {
		next = giveBack(next)
	}
	return m.write(m.toUnknown(next, reason), OutcomeApplied)
}

func (m *machine) suspect(e Suspect) decision {
	// The owner's doubt also overrules a release, as long as nobody has claimed the record since.
	late := !m.absent() && m.owns(e.Owner) && m.rec.State == StateReleased
	if !late && !m.reportable(e.Owner) {
		return m.stay(OutcomeLost)
	}
	d := m.suspected(m.owned(e.Undone), e.Reason, e.Draining)
	if late {
		d.Note = NoteContradicted
	}
	return d
}

func (m *machine) release(e Release) decision {
	if !m.reportable(e.Owner) {
		if e.Cause == CauseGivenUp {
			return m.giveUp(e)
		}
		return m.stay(OutcomeLost)
	}
	next := m.owned(e.Undone)
	uncounted := e.Draining || e.Uncounted
	switch e.Cause {
	case CauseNeverStarted, CauseGivenUp:
		uncounted = true
	case CauseNotCommitted:
		if countOpen(next.Marks) > 1 {
			return m.suspected(next, e.Reason, e.Draining)
		}
		next.MayHaveEffect = next.MayHaveEffect || e.Partial && hidesEffects(next)
		if e.NewKey && !next.MayHaveEffect {
			next.KeyEpoch++
		}
	case CausePlainError:
		fallthrough
	default: // An invalid cause proves nothing either.
		if !rerunAllowed(next) {
			return m.suspected(next, e.Reason, e.Draining)
		}
		next.MayHaveEffect = next.MayHaveEffect || hidesEffects(next)
	}
	next.RedirectedTo = cmp.Or(e.Unaddressed, next.RedirectedTo)
	if needsNobody(next) {
		return m.releaseQuietly(next, e)
	}
	if uncounted {
		return m.write(m.toReleased(giveBack(next), e.Reason, e.Delay), OutcomeApplied)
	}
	return m.countedRelease(next, e.Reason, e.Delay)
}

// giveBack uncounts the attempt.
func giveBack(next *Record) *Record {
	next.Attempt = max(next.Attempt-1, 0)
	return next
}

// giveUp changes the record so that a claim still in flight fails when it arrives. Otherwise the record would be in
// progress without a handler.
func (m *machine) giveUp(e Release) decision {
	switch {
	case e.Expected != "" && m.rec.Revision == e.Expected:
		return m.write(clone(m.rec), OutcomeApplied) // Only the revision changes.
	case e.Expected == "" && e.Claim != nil && m.absent():
		return m.write(m.tombstone(*e.Claim, e.Reason), OutcomeApplied)
	}
	return m.stay(OutcomeLost)
}

// tombstone is a released record in place of a claim that never ran.
func (m *machine) tombstone(e Claim, reason string) *Record {
	next := m.fresh(e)
	next.Attempt = 0
	next.FirstAttemptAt, next.LockedUntil = time.Time{}, time.Time{}
	return m.toReleased(next, reason, 0)
}
