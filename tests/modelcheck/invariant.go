package modelcheck

import (
	"strings"
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// This file defines the safety properties that the model checker verifies in every state. They compare the stored
// record with the effects (payments) that actually occurred at the provider. A step is one recorded provider call.
//
// A record's terminal state is completed, failed (provably no effect) or terminated (stopped, usually by an operator
// and possibly after some steps). The record is then kept for a retention period called the window.
//
// The worker with the latest claim is the record's owner, and its report is the write that stores its attempt's
// outcome. A verb is a kind of event. A shape is a record reduced to the fields that the rules read, and has an ID in
// the cache. decide(id, verb, isOwner, clock) asks the real rules what an event would do.

// An Invariant is a property that must hold in every history. Invariants are bit flags.
type Invariant uint32

// The invariants.
const (
	// EffectAtMostOnce: each step has at most one effect.
	EffectAtMostOnce Invariant = 1 << iota
	// NoFalseNothing: once a step has taken effect, the record never shows it as failed or declined, and a terminated
	// record shows it as completed. The step may run again only if the provider would deduplicate the request.
	NoFalseNothing
	// CompletedStays: within its window, a completed record stays completed, whatever an operator decides.
	CompletedStays
	// FenceRises: each claim's fencing token exceeds all earlier ones.
	FenceRises
	// NoneStranded: every record can be resolved, and is flagged for an operator if its message is never redelivered. A
	// correct handler is always allowed to start its next step, and runs again once its interrupted step is confirmed
	// to have taken effect.
	NoneStranded
	// AckedIsTerminal: a message is acked only when its operation took effect.
	AckedIsTerminal
	// OwnersOnly: a worker that has lost its claim can no longer change the record.
	OwnersOnly
	// OwnerReportCounts: the outcome that an owner reports is accepted unless another worker has claimed the key.
	OwnerReportCounts
	// OneRequest: a different request with the same key neither runs nor changes the record.
	OneRequest
	// NoVoidedKeyUsed: no new attempt uses an idempotency key that a reconciler has told the provider to reject.
	NoVoidedKeyUsed
	// OneLeaseHolder: two workers never both believe that they hold the lease, provided that their clocks differ by at
	// most maxClockSkew.
	OneLeaseHolder
	// PayoutIsConsistent: the model's payout reserves money and transfers it, or releases the hold after a decline. A
	// completed payout has a transfer or a released hold, and no payout has both.
	PayoutIsConsistent
	// NoRename: a handler that has renamed a step cannot repeat its effect.
	NoRename
	// NothingErased: within the window, no write erases a completed step or changes the fingerprint, the hash of the
	// request.
	NothingErased
	// TerminatedStays: terminated work runs again only if an operator allows a retry.
	TerminatedStays
	// NoOperatorFails: an operator's decision never marks a record as failed. That state tells the customer to order
	// again, but the operator may have paid by hand.
	NoOperatorFails
	// UnclearNeedsOperator: once the owner has reported a step's unclear result, the outcome stays unknown and no
	// lookup runs until an operator decides.
	UnclearNeedsOperator
	invariantCount
)

// String returns the invariants' names.
func (inv Invariant) String() string {
	names := []string{
		"at most one effect", "the record never denies an actual effect", "completed records stay completed",
		"fencing tokens increase", "no record gets stuck unnoticed",
		"acked only when finished", "former owners change nothing", "the owner's report is accepted",
		"one request per key", "no voided key is reused",
		"one worker at a time", "either a transfer or its compensation", "no renamed step runs again",
		"nothing is erased", "terminated work does not run again", "operators never mark an operation as failed",
		"only an operator resolves an unclear result",
	}
	var broken []string
	for i, name := range names {
		if inv&(1<<i) != 0 {
			broken = append(broken, name)
		}
	}
	return strings.Join(broken, ", ")
}

// violations returns the invariants violated by d, the state machine's decision for event ev on rec. Most checks for
// data loss are skipped if the record has expired or the caller's clock skew exceeds what the rules tolerate (farOff).
// [model.violations] checks the invariants that depend on the whole state.
func (dc *decisionCache) violations(rec store.Record, ev eventWithCaller, d rules.Decision) (inv Invariant) {
	v := ev.verb
	owns := ev.isOwner
	s := ev.clock
	// counts is true if the record exists and, according to an accurate clock, has not expired.
	counts := rec.State != store.StateAbsent && (rec.ExpiresAt.IsZero() || rec.ExpiresAt.After(fixedNow()))
	// Renewals, step starts and outcome reports require ownership. Withdrawing a claim does not, because a worker whose
	// claim got no response must be able to prevent that claim from being applied later.
	byOwner := v > claim && v < endOfOwnerVerbs && v != withdraw && v != withdrawKnown && v != withdrawBefore
	add := func(broken bool, which Invariant) {
		if broken {
			inv |= which
		}
	}
	add(byOwner && !owns && d.Write, OwnersOnly)
	// Lost means that the caller no longer owns the record. Returning it to the actual owner would discard a report
	// that a payment was, or may have been, made.
	add(owns && counts && d.Outcome == outcome.Lost &&
		(v == complete || v == markUnknown && isUnresolvedOrRetryable(rec.State)), OwnerReportCounts)
	// A worker acks a message if it is skipped as a duplicate, or if its completion is not rejected as Lost.
	add(d.Outcome == outcome.Skipped && rec.State != store.StateCompleted, AckedIsTerminal)
	add(v == complete && d.Outcome != outcome.Lost && d.Next.State != store.StateCompleted, AckedIsTerminal)
	// There is no ordinary retry once the attempts are exhausted or the outcome is unknown, so the same write must flag
	// the record for reconcilers and operators.
	must := d.Outcome == outcome.Exhausted || d.Next.State == store.StateUnknown
	add(d.Write && must && (d.Next.Attention.Reasons == 0 || d.Next.Attention.At.IsZero()), NoneStranded)
	add(d.Write && !dc.fencingTokenIncreases(rec, ev, counts), FenceRises)
	if counts && s != farOff {
		inv |= dc.stepViolations(rec, ev, d) | terminalStateViolations(rec, v, d) | unclearResultViolations(rec, ev, d)
	}
	// Try the same claim with a different fingerprint. The rules must reject it as a reused key.
	if v == claim && counts && s != farOff {
		c, _ := ev.event.(rules.Claim)
		c.Fingerprint = other
		reuse := dc.apply(dc.rules, rec, c, fixedNow().Add(s.duration()))
		add(reuse.Write || reuse.Outcome != outcome.KeyReuse, OneRequest)
	}
	return inv
}

// stepViolations checks what a single decision does with completed steps.
func (dc *decisionCache) stepViolations(rec store.Record, ev eventWithCaller, d rules.Decision) (inv Invariant) {
	next := abstractRecordOf(*d.Next)
	// Failed means "no effect", which a completed step contradicts.
	if d.Write && next.state == store.StateFailed && rec.State != next.state && next.isPartlyCompleted() {
		inv |= NoFalseNothing
	}
	// The events from fail to markUnknown report an unsuccessful attempt. If the owner reached the transfer step
	// without saving the completion of the reserve step, its report must save it, or a retry could reserve the money
	// again.
	reports := ev.isOwner && ev.verb >= fail && ev.verb <= markUnknown && next.state != store.StateCompleted
	if reports && ev.progress.previousStepUnsaved && ev.progress.step == transfer && !next.find(reserve).isCompleted() {
		inv |= OwnerReportCounts
	}
	// A reconciler or an operator has confirmed the interrupted step. The next claim must succeed, or the rest of the
	// handler would not run.
	if d.Write && (ev.verb == resolveHappened || ev.verb == operatorHappened) && next.state == store.StateRetryable &&
		dc.apply(dc.rules, *d.Next, dc.buildRuleEvent(claim, workerStepReport{}),
			fixedNow()).Outcome != outcome.Claimed {
		inv |= NoneStranded
	}
	return inv
}

// terminalStateViolations checks that a single decision neither reopens a finished record nor erases its history.
func terminalStateViolations(rec store.Record, v eventKind, d rules.Decision) (inv Invariant) {
	next := d.Next
	if rec.State == store.StateCompleted && next.State != rec.State {
		inv |= CompletedStays
	}
	kept := abstractStepsOf(next)
	for _, was := range abstractStepsOf(&rec) {
		if was.isCompleted() && !kept.find(was.step).isCompleted() {
			inv |= NothingErased
		}
	}
	if next.Fingerprint != rec.Fingerprint {
		inv |= NothingErased
	}
	// A terminated record may still become completed, without running the handler, if it turns out to have been paid.
	stopped := next.State == store.StateTerminated || next.State == store.StateCompleted
	runs := d.Outcome == outcome.Claimed || v == startStep && d.Outcome == outcome.Applied
	if rec.State == store.StateTerminated && v != overrideAllowRetry && (runs || !stopped) {
		inv |= TerminatedStays
	}
	// EndedBy identifies the operator who ended the operation, so this also catches a later write that marks such a
	// record as failed.
	if d.Write && next.State == store.StateFailed && (v.isByOperator() || next.EndedBy != "") {
		inv |= NoOperatorFails
	}
	return inv
}

// unclearResultViolations checks that a single decision stores the owner's unclear result, and leaves a stored one to
// an operator.
func unclearResultViolations(rec store.Record, ev eventWithCaller, d rules.Decision) Invariant {
	reported := ev.verb == unclearResult && ev.isOwner && isUnresolvedOrRetryable(rec.State)
	stored := rec.ReasonCode == store.ReasonUnclearResult && !ev.verb.isByOperator()
	awaitsOperator := d.Next.State == store.StateUnknown && d.Next.ReasonCode == store.ReasonUnclearResult &&
		d.Next.Reconcile.Owner == ""
	if (reported || stored) && !awaitsOperator {
		return UnclearNeedsOperator
	}
	return 0
}

func isUnresolvedOrRetryable(s store.State) bool {
	return s == store.StateInProgress || s == store.StateUnknown || s == store.StateRetryable
}

// fencingTokenIncreases reports whether the event never lowers the fencing token and, if it is a successful claim,
// raises it. Abstract records omit the token, so the function tries several values and also checks that nothing else
// depends on them. A token is derived from the claim's time in milliseconds, so the values range from an old claim to
// one made with a fast clock. counts is false for an absent or expired record.
func (dc *decisionCache) fencingTokenIncreases(rec store.Record, ev eventWithCaller, counts bool) bool {
	v, s := ev.verb, ev.clock
	latest := fixedNow()
	if !counts {
		latest = fixedNow().Add(-window + 2*maxClockSkew) // An expired record's last claim is at least this old.
	}
	// Skip the check if there is no earlier token to compare with, or if the clock skew is more than the rules
	// tolerate. For partially completed records, which are very numerous, check only claims.
	if rec.State == store.StateAbsent || s == farOff || rec.Partial() && v != claim {
		return true
	}
	plain := abstractRecordOf(*dc.apply(dc.rules, rec, ev.event, fixedNow().Add(s.duration())).Next)
	for _, before := range []time.Duration{day, tick, 0, -maxClockSkew, -maxClockSkew - time.Millisecond} {
		rec.Lease.Fence = latest.Add(-before).UnixMilli()
		d := dc.apply(dc.rules, rec, ev.event, fixedNow().Add(s.duration()))
		claimed := v == claim && d.Next.State == store.StateInProgress
		fence := d.Next.Lease.Fence
		if fence < rec.Lease.Fence || claimed && fence == rec.Lease.Fence || abstractRecordOf(*d.Next) != plain {
			return false
		}
	}
	return true
}

// violations returns the invariants that s violates.
func (m *model) violations(s *worldState) (inv Invariant) {
	rec := m.recordOf(s)
	for step := range renamed { // Visit the real steps. s.bank holds the provider's state for each.
		if s.bank[step] != (providerStepState{}) {
			inv |= m.stepViolations(s, step)
		}
	}
	// A payout must not both transfer the money and release its hold. If its record is completed and unexpired, it must
	// have reserved the money and done one of the two (lastEffectHappened).
	undone := s.bank[transfer].effects > 0 && s.bank[releaseHold].effects > 0
	if undone || m.Payout && rec.state == store.StateCompleted && m.hasLiveRecord(s) && !m.lastEffectHappened(s) {
		inv |= PayoutIsConsistent
	}
	if m.cache.isStuckUnnoticedCached(s.record) {
		inv |= NoneStranded
	}
	// Count the workers that are in their handler and believe that they hold the lease, because their last confirmed
	// write was less than one lease duration ago.
	trusting := uint8(0)
	for _, w := range s.workers {
		trusting += boolToInt((w.stage == running || w.stage == acting) && w.confirmedWriteAge < trusted)
	}
	if trusting > 1 {
		inv |= OneLeaseHolder
	}
	return inv
}

// stepViolations checks the invariants that apply to a single step.
func (m *model) stepViolations(s *worldState, step stepID) (inv Invariant) {
	rec, at := m.recordOf(s), s.bank[step]
	key := rec.downstreamKey(step).bitMask()
	nothingRuns := rec.state == store.StateAbsent || rec.state == store.StateRetryable
	if at.effects > 1 {
		inv |= EffectAtMostOnce
	}
	// The next attempt would send this idempotency key, which the provider rejects forever.
	if nothingRuns && at.voidedKeys&key != 0 {
		inv |= NoVoidedKeyUsed
	}
	// The remaining checks look for a repeated effect, which the rules prevent only until the record expires.
	if at.effects == 0 || s.windowJustEnded {
		return inv
	}
	next := m.cache.decide(s.record, claim, false, noSkew)
	claimable := next.outcome == outcome.Claimed
	// In these states, the record asserts that the step had no effect unless it is shown as completed. The exception is
	// a terminated job that is marked as possibly having had an effect (endedInDoubt).
	denied := rec.state == store.StateFailed || rec.state == store.StateTerminated && !rec.endedInDoubt ||
		rec.find(step).state == store.StepDeclined
	// If the step took effect but is not recorded as completed, the record must not assert that it had no effect. An
	// absent or retryable record may then be claimed only if the provider remembers the key and would deduplicate the
	// retry.
	if m.hasUnrecordedEffect(s, step) && (denied || nothingRuns && claimable && at.knownKeys&key == 0) {
		inv |= NoFalseNothing
	}
	// Suppose that the next claim comes from a deploy that has renamed this step. The new name gives a new idempotency
	// key, so the rules must refuse to start it.
	if m.Payout && claimable {
		started := m.cache.decideWithStepProgress(workerStepReport{step: step}, next.next, startRenamedStep, true,
			noSkew)
		if started.outcome == outcome.Applied {
			inv |= NoRename
		}
	}
	return inv
}

// A cachedStuckVerdict caches the result of isStuckUnnoticed.
type cachedStuckVerdict uint8

const (
	unexamined cachedStuckVerdict = iota
	visible
	unseen
)

// isStuckUnnoticedCached reports whether a record would stay unfinished and unnoticed if its message were never
// redelivered. After two days, the reconciler's table scan must flag the record, and an operator must be able to
// resolve it.
func (dc *decisionCache) isStuckUnnoticedCached(id uint16) bool {
	if dc.strandings[id] == unexamined {
		found := visible
		if dc.isStuckUnnoticed(id) { // This call may reallocate dc.strandings.
			found = unseen
		}
		dc.strandings[id] = found
	}
	return dc.strandings[id] == unseen
}

func (dc *decisionCache) isStuckUnnoticed(id uint16) bool {
	r := dc.shapes[id]
	// A record at the end of its retention period needs no attention if it is merely waiting for a retry, meaning that
	// it is not flagged, has no completed step and is not in doubt (canExpire).
	expires := r.expires < relativeTime(window)
	if r.state == store.StateAbsent || r.isTerminal() || expires && r.canExpire() {
		return false
	}
	then := dc.recordAfterTimeJump(dc.recordAfterTimeJump(id, aDay), aDay)
	if r.attentionReason == 0 { // The record is not flagged yet, so the scan's beginReconcile must flag it.
		rd := dc.decide(then, beginReconcile, false, noSkew)
		then = rd.next
		if !rd.write || dc.shapes[then].attentionReason == 0 {
			return true
		}
	}
	rd := dc.decide(then, operatorCompleted, false, noSkew)
	return !rd.write || dc.shapes[rd.next].state != store.StateCompleted
}
