package modelcheck

import (
	"strings"
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// This file has the safety properties that the model checker tests in every state of one idempotency key. They compare
// the stored record with the effects (payments) that the provider has really made. A step is one recorded provider
// call.
//
// A record ends as completed, as failed (provably no effect), or as terminated (stopped, usually by an operator,
// perhaps after some steps). It is then kept for a retention period, the window.
//
// The worker with the latest claim is the record's owner, and its report is the write of its attempt's outcome. A verb
// is a kind of event. A shape is a record without the details that no rule reads, and the cache knows it by a number.
// decide(number, verb, isOwner, clock) asks the real rules what an event would do.

// An Invariant is a property that every history must keep. Invariants are bit flags.
type Invariant uint32

// The invariants.
const (
	// EffectAtMostOnce: each step has at most one effect.
	EffectAtMostOnce Invariant = 1 << iota
	// NoFalseNothing: after an effect, the record never says failed or declined, and a terminated record shows the
	// completed step. The record allows another run of the step only if the provider would recognize the repeat.
	NoFalseNothing
	// CompletedStays: within its window, a completed record stays completed, whatever an operator decides.
	CompletedStays
	// FenceRises: each claim's fencing token exceeds all earlier ones.
	FenceRises
	// NoneStranded: every record can be resolved, and is flagged for an operator if no message comes for it. A correct
	// handler is never denied a step, and runs again after a resolution that its step happened.
	NoneStranded
	// AckedIsTerminal: a message is acked only when its operation took effect.
	AckedIsTerminal
	// OwnersOnly: a former owner's report never changes its successor's claim.
	OwnersOnly
	// OwnerReportCounts: an owner's report counts unless another worker has claimed the key.
	OwnerReportCounts
	// OneRequest: another request under the same key neither runs nor changes the record.
	OneRequest
	// NoVoidedKeyUsed: no new attempt uses an idempotency key that a reconciler has told the provider to reject.
	NoVoidedKeyUsed
	// OneLeaseHolder: two workers never trust their leases at once, if their clocks differ by at most maxClockSkew.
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
	// NoOperatorFails: an operator's decision never leaves a record failed, which tells the customer to order again.
	// The operator may have paid by hand.
	NoOperatorFails
	invariantCount
)

// String returns the invariants' names.
func (p Invariant) String() string {
	names := []string{
		"at most one effect", "no record says that nothing happened after an effect", "completed stays",
		"the fence rises", "none is stranded unseen",
		"acked only when finished", "former owners change nothing", "the owner is heard", "one request per key",
		"no dead key runs again",
		"one worker at a time", "a transfer or its compensation", "no renamed step runs again",
		"nothing is erased", "terminated stays", "no operator fails an operation",
	}
	var broken []string
	for i, name := range names {
		if p&(1<<i) != 0 {
			broken = append(broken, name)
		}
	}
	return strings.Join(broken, ", ")
}

// violations checks a single decision: the state machine's response d to the event o on rec. Most checks of what it
// keeps are skipped for an expired record, or if the caller's clock is off by more than the rules tolerate (farOff).
// [model.violations] checks the invariants that need the whole state.
func (dc *decisionCache) violations(rec store.Record, o eventWithCaller, d rules.Decision) (p Invariant) {
	v := o.verb
	owns := o.isOwner
	s := o.clock
	// counts means that the record exists and has not expired, by a correct clock.
	counts := rec.State != store.StateAbsent && (rec.ExpiresAt.IsZero() || rec.ExpiresAt.After(fixedNow()))
	// These verbs need ownership: renewals, step starts and reports. The three withdrawals do not. A worker whose claim
	// got no response may write without owning the record, to keep that claim from landing later.
	byOwner := v > claim && v < endOfOwnerVerbs && v != withdraw && v != withdrawKnown && v != withdrawBefore
	add := func(broken bool, which Invariant) {
		if broken {
			p |= which
		}
	}
	add(byOwner && !owns && d.Write, OwnersOnly)
	// Lost means "not your record". Saying that to the owner would discard the news that it has paid, or may have.
	add(owns && counts && d.Outcome == outcome.Lost &&
		(v == complete || v == markUnknown && isUnresolvedOrRetryable(rec.State)), OwnerReportCounts)
	// A worker acks a duplicate (Replay), and acks after a completion that was not rejected as Lost.
	add(d.Outcome == outcome.Skipped && rec.State != store.StateCompleted, AckedIsTerminal)
	add(v == complete && d.Outcome != outcome.Lost && d.Next.State != store.StateCompleted, AckedIsTerminal)
	// No ordinary retry follows if the attempts are used up or the outcome is unknown. So the same write must flag the
	// record for reconcilers and operators.
	must := d.Outcome == outcome.Exhausted || d.Next.State == store.StateUnknown
	add(d.Write && must && (d.Next.Attention.Reasons == 0 || d.Next.Attention.At.IsZero()), NoneStranded)
	add(d.Write && !dc.fencingTokenIncreases(rec, o, counts), FenceRises)
	if counts && s != farOff {
		p |= dc.stepViolations(rec, o, d) | terminalStateViolations(rec, v, d)
	}
	// Try the same claim with another request's hash. The rules must reject it as a reused key.
	if v == claim && counts && s != farOff {
		c, _ := o.event.(rules.Claim)
		c.Fingerprint = other
		reuse := dc.apply(dc.rules, rec, c, fixedNow().Add(s.duration()))
		add(reuse.Write || reuse.Outcome != outcome.KeyReuse, OneRequest)
	}
	return p
}

// stepViolations checks what a single decision does with completed steps.
func (dc *decisionCache) stepViolations(rec store.Record, o eventWithCaller, d rules.Decision) (p Invariant) {
	next := abstractRecordOf(*d.Next)
	// Failed means "no effect", which a completed step contradicts.
	if d.Write && next.state == store.StateFailed && rec.State != next.state && next.isPartlyCompleted() {
		p |= NoFalseNothing
	}
	// The verbs from fail to markUnknown report an attempt that did not succeed. If the owner has reached the transfer
	// without storing that reserve has completed, its report must store that, or a retry could reserve again.
	reports := o.isOwner && o.verb >= fail && o.verb <= markUnknown && next.state != store.StateCompleted
	if reports && o.progress.previousStepUnsaved && o.progress.step == transfer && !next.find(reserve).isCompleted() {
		p |= OwnerReportCounts
	}
	// A reconciler or an operator has confirmed the interrupted step. The next claim must win, or the rest of the
	// handler would not run.
	if d.Write && (o.verb == resolveHappened || o.verb == operatorHappened) && next.state == store.StateRetryable &&
		dc.apply(dc.rules, *d.Next, dc.buildRuleEvent(claim, workerStepReport{}),
			fixedNow()).Outcome != outcome.Claimed {
		p |= NoneStranded
	}
	return p
}

// terminalStateViolations checks that a single decision neither reopens a finished record nor erases what has happened.
func terminalStateViolations(rec store.Record, v eventKind, d rules.Decision) (p Invariant) {
	next := d.Next
	if rec.State == store.StateCompleted && next.State != rec.State {
		p |= CompletedStays
	}
	kept := abstractStepsOf(next)
	for _, was := range abstractStepsOf(&rec) {
		if was.isCompleted() && !kept.find(was.step).isCompleted() {
			p |= NothingErased
		}
	}
	if next.Fingerprint != rec.Fingerprint {
		p |= NothingErased
	}
	// A terminated record may still become completed, if it turns out to have been paid. That runs no handler.
	stopped := next.State == store.StateTerminated || next.State == store.StateCompleted
	runs := d.Outcome == outcome.Claimed || v == startStep && d.Outcome == outcome.Applied
	if rec.State == store.StateTerminated && v != overrideAllowRetry && (runs || !stopped) {
		p |= TerminatedStays
	}
	// EndedBy names the operator who ended the record, so this also catches a later write that fails such a record.
	if d.Write && next.State == store.StateFailed && (v.isByOperator() || next.EndedBy != "") {
		p |= NoOperatorFails
	}
	return p
}

func isUnresolvedOrRetryable(s store.State) bool {
	return s == store.StateInProgress || s == store.StateUnknown || s == store.StateRetryable
}

// fencingTokenIncreases tries the fencing tokens that the record can have. The model's reduced records (shapes) omit
// the token, so it also checks that nothing else depends on it. A token derives from its claim's time in milliseconds,
// so the candidates range from an old claim to one by a fast clock. counts is false for an absent or expired record.
func (dc *decisionCache) fencingTokenIncreases(rec store.Record, o eventWithCaller, counts bool) bool {
	v, s := o.verb, o.clock
	latest := fixedNow()
	if !counts {
		latest = fixedNow().Add(-window + 2*maxClockSkew) // its last claim came before its outcome
	}
	// An absent record has no token to exceed, and a clock that is far off is outside the guarantee. Records with a
	// completed step (Partial) have many shapes, so only their claims are tried.
	if rec.State == store.StateAbsent || s == farOff || rec.Partial() && v != claim {
		return true
	}
	plain := abstractRecordOf(*dc.apply(dc.rules, rec, o.event, fixedNow().Add(s.duration())).Next)
	for _, before := range []time.Duration{day, tick, 0, -maxClockSkew, -maxClockSkew - time.Millisecond} {
		rec.Lease.Fence = latest.Add(-before).UnixMilli()
		d := dc.apply(dc.rules, rec, o.event, fixedNow().Add(s.duration()))
		claimed := v == claim && d.Next.State == store.StateInProgress
		fence := d.Next.Lease.Fence
		if fence < rec.Lease.Fence || claimed && fence == rec.Lease.Fence || abstractRecordOf(*d.Next) != plain {
			return false
		}
	}
	return true
}

// violations says which invariants a state breaks.
func (m *model) violations(s *worldState) (p Invariant) {
	x := m.recordOf(s)
	for step := range renamed { // All real steps. s.bank has what the provider has done for each.
		if s.bank[step] != (providerStepState{}) {
			p |= m.stepViolations(s, step)
		}
	}
	// A payout must not both transfer the money and release its hold. While its completed record has not expired, it
	// must have reserved the money and done one of the two (lastEffectHappened).
	undone := s.bank[transfer].effects > 0 && s.bank[releaseHold].effects > 0
	if undone || m.Payout && x.state == store.StateCompleted && m.hasLiveRecord(s) && !m.lastEffectHappened(s) {
		p |= PayoutIsConsistent
	}
	if m.cache.isStuckUnnoticedCached(s.record) {
		p |= NoneStranded
	}
	// Count the workers that are in their handler (running or acting) and believe that they hold the lease: their last
	// confirmed write is younger than the lease's length (trusted).
	trusting := uint8(0)
	for _, w := range s.workers {
		trusting += boolToInt((w.stage == running || w.stage == acting) && w.confirmedWriteAge < trusted)
	}
	if trusting > 1 {
		p |= OneLeaseHolder
	}
	return p
}

// stepViolations checks the invariants about one step.
func (m *model) stepViolations(s *worldState, step stepID) (p Invariant) {
	x, at := m.recordOf(s), s.bank[step]
	key := x.downstreamKey(step).bitMask()
	nothingRuns := x.state == store.StateAbsent || x.state == store.StateRetryable
	if at.effects > 1 {
		p |= EffectAtMostOnce
	}
	// The next attempt would send this idempotency key, which the provider rejects forever.
	if nothingRuns && at.voidedKeys&key != 0 {
		p |= NoVoidedKeyUsed
	}
	// The remaining checks protect an effect from a repeat. That promise ends with the window.
	if at.effects == 0 || s.windowJustEnded {
		return p
	}
	next := m.cache.decide(s.record, claim, false, noSkew)
	claimable := next.outcome == outcome.Claimed
	// These records say that a step that they don't show as completed had no effect. The exception is a terminated job
	// whose record admits that it may have had one (endedInDoubt).
	denied := x.state == store.StateFailed || x.state == store.StateTerminated && !x.endedInDoubt ||
		x.find(step).state == store.StepDeclined
	// The step took effect, but is not recorded as completed. The record must not deny it. An absent or retryable
	// record may allow a claim only if the provider remembers the key (knownKeys), and so would deduplicate the retry.
	if m.hasUnrecordedEffect(s, step) && (denied || nothingRuns && claimable && at.knownKeys&key == 0) {
		p |= NoFalseNothing
	}
	// Suppose that the next claim comes from a deploy that has renamed this step. The new name gives a new idempotency
	// key, so the rules must refuse to start it.
	if m.Payout && claimable {
		started := m.cache.decideWithStepProgress(workerStepReport{step: step}, next.next, startRenamedStep, true,
			noSkew)
		if started.outcome == outcome.Applied {
			p |= NoRename
		}
	}
	return p
}

// A cachedStuckVerdict caches the result of isStuckUnnoticed.
type cachedStuckVerdict uint8

const (
	unexamined cachedStuckVerdict = iota
	visible
	unseen
)

// isStuckUnnoticedCached reports whether a record would stay unfinished and unnoticed if no message came for it. After
// two days the reconciler's table scan must flag it, and an operator must be able to resolve it.
func (dc *decisionCache) isStuckUnnoticedCached(id uint16) bool {
	if dc.strandings[id] == unexamined {
		found := visible
		if dc.isStuckUnnoticed(id) { // This may add shapes, and so move the slice.
			found = unseen
		}
		dc.strandings[id] = found
	}
	return dc.strandings[id] == unseen
}

func (dc *decisionCache) isStuckUnnoticed(id uint16) bool {
	s := dc.shapes[id]
	// A record at the end of its window needs nobody if it merely waits for a retry: it is not flagged, has no
	// completed step and is not in doubt (canExpire).
	expires := s.expires < relativeTime(window)
	if s.state == store.StateAbsent || s.isTerminal() || expires && s.canExpire() {
		return false
	}
	then := dc.recordAfterTimeJump(dc.recordAfterTimeJump(id, aDay), aDay)
	if s.attentionReason == 0 { // It is not flagged yet, so the scan's beginReconcile must flag it.
		a := dc.decide(then, beginReconcile, false, noSkew)
		then = a.next
		if !a.write || dc.shapes[then].attentionReason == 0 {
			return true
		}
	}
	a := dc.decide(then, operatorCompleted, false, noSkew)
	return !a.write || dc.shapes[a.next].state != store.StateCompleted
}
