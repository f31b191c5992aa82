package dedupe

import (
	"strings"
	"time"
)

// What the owner of a run reports. An owner is whoever holds the token of the last claim; a lease that passed does not end
// ownership, another claim does: a late report is better evidence than any guess.

func (m *machine) renew(e Renew) Decision {
	if m.absent() || m.rec.State != StateInProgress || !m.owns(e.Owner) {
		return m.stay(OutcomeLost)
	}
	next := m.owned(e.Undone)
	next.LockedUntil = m.after(m.Lease)
	return m.write(next, OutcomeApplied)
}

func (m *machine) begin(e Begin) Decision {
	if m.absent() || m.rec.State != StateInProgress || !m.owns(e.Owner) {
		return m.stay(OutcomeLost)
	}
	if m.forgotten(m.rec.MayHaveEffect) {
		// Its claim came in time, but not its effect: the provider would take it for a new one.
		return m.stay(OutcomeLost)
	}
	if m.rec.Mode == Rerun {
		return m.stay(OutcomeApplied) // no mark decides anything in this mode
	}
	next := m.owned(e.Undone)
	next.LockedUntil = m.after(m.Lease)
	if i := next.mark(e.Step); i >= 0 {
		next.Marks[i].Undone = false
		return m.write(next, OutcomeRepeated)
	}
	next.Marks = append(next.Marks, Mark{Step: e.Step, At: m.now})
	return m.write(next, OutcomeApplied)
}

func (m *machine) complete(e Complete) Decision {
	if m.rec.State == StateCompleted && m.owns(e.Owner) {
		if m.knowsMore(e.Result) {
			d := m.write(m.toCompleted(m.owned(e.Undone), e.Result), OutcomeApplied)
			if d.Next.Outgoing > 0 { // its reply comes late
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
		// It was settled otherwise, and nobody has claimed it since: its own word is better evidence.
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

// knowsMore: somebody else settled it, who did not know what it had to say, or what duplicates are to be answered with. Only the owner does.
func (m *machine) knowsMore(res *Result) bool {
	if m.rec.Outgoing > 0 || res == nil {
		return false
	}
	return len(res.Outgoing) > 0 || notKnown(m.rec.Result) && !notKnown(res)
}

func notKnown(res *Result) bool { return res == nil || res.Omitted == OmittedNotKnown }

func (m *machine) fail(e Fail) Decision {
	if m.rec.State == StateFailed && m.owns(e.Owner) {
		return m.stay(OutcomeRepeated)
	}
	if !m.reportable(e.Owner) {
		return m.stay(OutcomeLost)
	}
	next := m.owned(e.Undone)
	next.MayHaveEffect = next.MayHaveEffect || e.Partial && doubts(next)
	switch {
	case len(next.OpenMarks()) > 1:
		// The failure speaks of the last step; the earlier ones may have had their effect.
		return m.suspected(next, declined(e.Reason, "step"), false)
	case !next.MayHaveEffect:
		return m.write(m.toFailed(next, e.Reason), OutcomeApplied)
	case next.Mode == Rerun:
		// Failed must mean that no attempt had an effect, and here an earlier one may have. In this mode no
		// reconciler need exist, so it is handed to people like an exhausted one.
		return m.write(m.exhausted(next, declined(e.Reason, "attempt")), OutcomeExhausted)
	}
	return m.suspected(next, declined(e.Reason, "attempt"), false)
}

// declined tells a person why a clear answer did not settle it.
func declined(reason, earlier string) string {
	tail := " (declined, but an earlier " + earlier + " may have taken effect)"
	if len(reason)+len(tail) > maxReason { // what a person reads is the beginning of one and the end of the other
		reason = strings.ToValidUTF8(reason[:maxReason-len(tail)], "")
	}
	return reason + tail
}

// reportable: a run of this owner is open, or its outcome is unknown.
func (m *machine) reportable(owner string) bool {
	return !m.absent() && m.owns(owner) && (m.rec.State == StateInProgress || m.rec.State == StateUnknown)
}

// suspected makes it unknown; one that is unknown already stays as it is, without a write. Of a worker that stops no attempt is counted:
// with a bound of one, what is found not to be committed would be dead-lettered for a deployment.
func (m *machine) suspected(next Record, reason string, draining bool) Decision {
	if m.rec.State == StateUnknown {
		return m.stay(OutcomeRepeated)
	}
	if draining {
		next = giveBack(next)
	}
	return m.write(m.toUnknown(next, reason), OutcomeApplied)
}

func (m *machine) suspect(e Suspect) Decision {
	// Also after a settlement to released: its doubt came later and nobody has claimed since.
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

func (m *machine) release(e Release) Decision {
	if !m.reportable(e.Owner) {
		if e.Cause == CauseGivenUp {
			return m.giveUp(e)
		}
		return m.stay(OutcomeLost)
	}
	next := m.owned(e.Undone)
	uncounted := e.Draining
	switch e.Cause {
	case CauseNeverStarted, CauseGivenUp:
		uncounted = true
	case CauseNotCommitted:
		if len(next.OpenMarks()) > 1 {
			return m.suspected(next, e.Reason, e.Draining)
		}
		next.MayHaveEffect = next.MayHaveEffect || e.Partial && doubts(next)
		if e.NewKey && !next.MayHaveEffect {
			next.KeyEpoch++
		}
	case CausePlainError:
		fallthrough
	default: // a cause that is none proves nothing either
		if !rerunAllowed(next) {
			return m.suspected(next, e.Reason, e.Draining)
		}
		next.MayHaveEffect = next.MayHaveEffect || doubts(next)
	}
	if uncounted {
		return m.write(m.toReleased(giveBack(next), e.Reason, e.Delay), OutcomeApplied)
	}
	return m.countedRelease(next, e.Reason, e.Delay)
}

// giveBack takes the attempt off again that the claim's write counted.
func giveBack(next Record) Record {
	next.Attempt = max(next.Attempt-1, 0)
	return next
}

// giveUp invalidates what a claim that may still be on its way expects, so that it loses when it arrives: else the record
// would say in_progress with no handler ever started.
func (m *machine) giveUp(e Release) Decision {
	switch {
	case e.Expected != "" && m.rec.Revision == e.Expected:
		return m.write(m.rec.Clone(), OutcomeApplied) // unchanged but for its new revision
	case e.Expected == "" && e.Claim != nil && m.absent():
		return m.write(m.tombstone(*e.Claim, e.Reason), OutcomeApplied)
	}
	return m.stay(OutcomeLost)
}

// tombstone is a released record in place of a claim that never ran.
func (m *machine) tombstone(e Claim, reason string) Record {
	next := m.fresh(e)
	next.Attempt = 0
	next.FirstAttemptAt, next.LockedUntil = time.Time{}, time.Time{}
	return m.toReleased(next, reason, 0)
}
