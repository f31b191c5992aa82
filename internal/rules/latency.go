package rules

import (
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/store"
)

// This file keeps an operator from overtaking a slow provider. Under Lookup and Void, a request can take maxLatency to
// show in the provider's search. Until then "not found" proves nothing, so no operator may allow a retry. A termination
// still stops the operation, because it may be fraudulent, but leaves the outcome of its last request open.
//
// A reconciler waits by its own setting instead of the stored one, so that a deploy can correct a typo. It also
// stores that setting, because an operator's tools know only the record.

const rejectTooEarly = "its last request may still take effect, so a search that finds nothing does not count"

// maxAlertDelay keeps a mistyped maxLatency from hiding a record from operators.
const maxAlertDelay = 24 * time.Hour

// SearchableAt returns the time after which the provider's search shows the record's last request. It is zero if the
// recovery has no maxLatency, or if no request lacks its response. A retryable record has no such request: under Lookup
// and Void, it would be unknown.
func (r Rules) SearchableAt(rec *store.Record) time.Time {
	inStep := rec.State == store.StateInProgress && hasStartedStep(rec)
	unanswered := inStep || rec.State == store.StateUnknown || IsTerminatedEarly(rec)
	if !unanswered || rec.Recovery.MaxLatency <= 0 {
		return time.Time{}
	}
	return rec.NextLookupAt(rec.Recovery.MaxLatency + r.MaxClockSkew)
}

// IsTooEarlyToSearch reports whether a search at the given time could miss the record's last request.
func (r Rules) IsTooEarlyToSearch(rec *store.Record, at time.Time) bool {
	return !at.Truncate(time.Millisecond).After(r.SearchableAt(rec))
}

// correctMaxLatency stores the setting of a reconciler of the record's own group. A longer wait is always safe. A
// shorter one must come from a process that started after the claim, so that the old version in a rolling deploy does
// not undo the new one's value.
func (m *stateMachine) correctMaxLatency(e BeginReconcile) Decision {
	stored, configured := m.rec.Recovery.MaxLatency, e.MaxLatency.Truncate(time.Millisecond)
	switch {
	case m.SearchableAt(m.rec).IsZero() || m.rec.Recovery.ReconcileGroup != e.ReconcileGroup:
		return m.reject("it waits for no search by this reconcile group")
	case m.rec.State == store.StateInProgress && !m.leaseExpired():
		return m.rejectUntil(m.rec.Lease.LockedUntil, rejectOwnerAlive)
	case configured == stored:
		return m.noChange(outcome.Repeated)
	case configured < stored && !e.RunningSince.After(m.rec.Lease.ClaimedAt):
		return m.reject("its maxLatency may come from a newer deploy")
	}
	next := cloneRecord(m.rec)
	next.Recovery.MaxLatency = configured
	return m.decideWrite(next, outcome.Applied)
}

// AlertAt returns when to call an operator to a record. That is when a search begins to count, but at most a day after
// the end of its lease.
func AlertAt(rec *store.Record, searchableAt time.Time) time.Time {
	since := rec.Lease.LockedUntil
	return since.Add(min(max(searchableAt.Sub(since), 0), maxAlertDelay))
}

// IsTerminatedEarly reports whether an operator has terminated the record before [Rules.SearchableAt], and nobody has
// supplied the outcome of its last request since. No other terminal record has UnknownEffect.
func IsTerminatedEarly(rec *store.Record) bool {
	return rec.State == store.StateTerminated && rec.MayHaveUnrecordedEffect()
}

func (m *stateMachine) rejectUntilSearchable() Decision {
	d := m.reject(rejectTooEarly)
	d.RetryAt = m.SearchableAt(m.rec)
	return d
}

// overtakesSearch reports whether an operator says "it did not happen" before anybody can know that.
func (m *stateMachine) overtakesSearch(e Resolve) bool {
	deniesEffect := e.To == store.StateTerminated || e.To == store.StateRetryable && !e.StepTookEffect
	return e.Operator != "" && deniesEffect && (e.OnlyStops || m.IsTooEarlyToSearch(m.rec, m.now))
}

// terminateEarly ends the operation, but keeps what an unknown outcome keeps: the interrupted step, the need for
// attention, and the record itself.
func (m *stateMachine) terminateEarly(e Resolve) Decision {
	next := m.toTerminated(cloneRecord(m.rec), e.Reason)
	next.EndedBy = e.Operator
	next.UnknownEffect = store.UnknownEffectOpen
	if i := interruptedStepIndex(m.rec); i >= 0 {
		next.Steps[i].State = store.StepUnknown
	}
	next.Attention = store.Attention{Reasons: store.AttentionUnknown, At: m.now}
	next.ExpiresAt = time.Time{}
	return m.decideWrite(next, outcome.Applied)
}

// confirmsTermination reports whether an operator supplies the outcome that an early termination has left open.
func confirmsTermination(rec *store.Record, e Resolve) bool {
	return IsTerminatedEarly(rec) && e.Operator != "" && (e.To == store.StateTerminated || e.StepTookEffect)
}

// confirmTermination records that outcome. The operation stays terminated even if its step took effect, because the
// later steps must not run.
func (m *stateMachine) confirmTermination(e Resolve) Decision {
	next := cloneRecord(m.rec)
	next.EndedBy = e.Operator
	next.Reason = e.Reason
	if e.StepTookEffect {
		keepProviderID(next, e.ProviderID)
	}
	return m.decideWrite(m.clearDoubtOfTerminated(next), outcome.Applied)
}

// clearDoubtOfTerminated turns an early termination into an ordinary one. It ends now, because an export of the
// earlier period has left it out as unfinished.
func (m *stateMachine) clearDoubtOfTerminated(next *store.Record) *store.Record {
	resetInterruptedStep(next)
	next.EndedAt = m.laterNow
	next.UnknownEffect = store.UnknownEffectNone
	next.Attention = store.Attention{}
	next.ExpiresAt = m.recordExpiresAt(next)
	return next
}
