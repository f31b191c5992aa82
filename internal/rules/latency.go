package rules

import (
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/store"
)

// This file prevents an operator from ruling out a side effect before a slow provider can report it. Under Lookup and
// Void, a request can take up to maxLatency to appear in the provider's search results. Until then, "not found" proves
// nothing, so an operator may not allow a retry. The operator can still terminate the operation, since it may be
// fraudulent, but the outcome of its last request then remains unknown.
//
// A reconciler uses its configured maxLatency rather than the stored one, so that a deploy can fix a mistyped value. It
// also writes that value to the record, because the operator tools have no other way to learn it.

const rejectTooEarly = "the last request may still take effect, so an empty search result is not conclusive"

// maxAlertDelay caps how long an alert is postponed, in case maxLatency was set far too high by mistake.
const maxAlertDelay = 24 * time.Hour

// SearchableAt returns the time after which the record's last request will be visible in the provider's search results.
// It returns the zero time if no maxLatency is configured or no request is unanswered. Retryable records always yield
// the zero time, because under Lookup and Void an unanswered request would have made the record unknown.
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

// correctMaxLatency updates the stored maxLatency to the value configured on a reconciler in the record's group.
// Increasing it is always safe. Only a process that started after the claim may decrease it, so that during a rolling
// deploy the old version does not overwrite the new version's value.
func (m *stateMachine) correctMaxLatency(e BeginReconcile) Decision {
	stored, configured := m.rec.Recovery.MaxLatency, e.MaxLatency.Truncate(time.Millisecond)
	switch {
	case m.SearchableAt(m.rec).IsZero() || m.rec.Recovery.ReconcileGroup != e.ReconcileGroup:
		return m.reject("the record is not waiting for a lookup by this reconcile group")
	case m.rec.State == store.StateInProgress && !m.leaseExpired():
		return m.rejectUntil(m.rec.Lease.LockedUntil, rejectOwnerAlive)
	case configured == stored:
		return m.noChange(outcome.Repeated)
	case configured < stored && !e.RunningSince.After(m.rec.Lease.ClaimedAt):
		return m.reject("the stored maxLatency may come from a newer deploy")
	}
	next := cloneRecord(m.rec)
	next.Recovery.MaxLatency = configured
	return m.decideWrite(next, outcome.Applied)
}

// AlertAt returns the time at which to alert an operator about a record. This is when a search at the provider becomes
// reliable, but no later than a day after the record's lease expires.
func AlertAt(rec *store.Record, searchableAt time.Time) time.Time {
	since := rec.Lease.LockedUntil
	return since.Add(min(max(searchableAt.Sub(since), 0), maxAlertDelay))
}

// IsTerminatedEarly reports whether an operator terminated the record before [Rules.SearchableAt] and the outcome of
// its last request is still unresolved. These are the only terminal records that have UnknownEffect set.
func IsTerminatedEarly(rec *store.Record) bool {
	return rec.State == store.StateTerminated && rec.MayHaveUnrecordedEffect()
}

func (m *stateMachine) rejectUntilSearchable() Decision {
	d := m.reject(rejectTooEarly)
	d.RetryAt = m.SearchableAt(m.rec)
	return d
}

// rulesOutEffectTooEarly reports whether an operator is declaring that a request had no side effect while it is still
// too early to verify that with the provider.
func (m *stateMachine) rulesOutEffectTooEarly(e Resolve) bool {
	deniesEffect := e.To == store.StateTerminated || e.To == store.StateRetryable && !e.StepTookEffect
	return e.Operator != "" && deniesEffect && (e.OnlyStops || m.IsTooEarlyToSearch(m.rec, m.now))
}

// terminateEarly terminates the operation without resolving its outcome. As with any unknown outcome, the record keeps
// its interrupted step, needs attention, and does not expire.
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

// confirmsTermination reports whether, in e, an operator supplies the missing outcome of an operation that was
// terminated while its last request could still take effect.
func confirmsTermination(rec *store.Record, e Resolve) bool {
	return IsTerminatedEarly(rec) && e.Operator != "" && (e.To == store.StateTerminated || e.StepTookEffect)
}

// confirmTermination records the outcome of an operation that was terminated early. The operation stays terminated even
// if its step took effect, because the later steps must not run.
func (m *stateMachine) confirmTermination(e Resolve) Decision {
	next := cloneRecord(m.rec)
	next.EndedBy = e.Operator
	next.Reason = e.Reason
	if e.StepTookEffect {
		keepProviderID(next, e.ProviderID)
	}
	return m.decideWrite(m.clearDoubtOfTerminated(next), outcome.Applied)
}

// clearDoubtOfTerminated records that the outcome of a terminated operation is now known. It sets EndedAt to the
// current time so that a later export includes the record, which earlier exports skipped as unfinished.
func (m *stateMachine) clearDoubtOfTerminated(next *store.Record) *store.Record {
	resetInterruptedStep(next)
	next.EndedAt = m.laterNow
	next.UnknownEffect = store.UnknownEffectNone
	next.Attention = store.Attention{}
	next.ExpiresAt = m.recordExpiresAt(next)
	return next
}
