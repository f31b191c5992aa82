package modelcheck

import (
	"slices"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// A shape is the part of a record that the rules depend on: two records of one shape have the same future. The workers
// track who owns the record. TestShapesKeepWhatCounts compares shapes with whole records along random histories.
type shape struct {
	state         store.State
	mode          store.Mode
	transactional bool
	repeatableJob bool
	handler       store.HandlerKind
	source        string
	unknownResult bool // completed by somebody who did not know the result
	taken         bool
	voiding       bool // taken by a reconciler that voids
	doubt         store.Doubt
	endedInDoubt  bool // a terminated job that may have had an effect
	listed        store.AttentionReason
	attempt       uint8
	generation    uint8
	marks

	lockedUntil, ownerWrote, takenUntil, attention, firstAttempt, keyExpires, expires instant
}

const (
	keyText = "k"
	queue   = "refunds" // the source of all workers and reconcilers
	request = "v1:a"
	other   = "v1:b"
	mine    = "mine"   // the caller's token
	theirs  = "theirs" // anybody else's
	current = "r1"     // the revision that is stored
)

// theKey names the operation after its first step, so that a handler with only that step is a Call.
func theKey() store.Key { return store.Key{Tenant: "t", Operation: reserve.String(), ID: keyText} }

func (s shape) record(owner string) store.Record {
	rec := store.Record{Key: theKey()}
	if s.state == store.StateAbsent {
		return rec
	}
	rec.Schema = store.SchemaVersion
	rec.State = s.state
	rec.Recovery.Mode = s.mode
	rec.Recovery.Transactional = s.transactional
	rec.Recovery.RepeatableJob = s.repeatableJob
	rec.Revision = current
	rec.Lease.Owner = owner
	rec.Fingerprint = request
	rec.Recovery.HandlerKind = s.handler
	rec.Recovery.Source = s.source
	rec.Downstream.KeyExpiresAt = s.keyExpires.time()
	if s.endedInDoubt {
		rec.ReasonCode = store.ReasonJobMayHaveEffect
	}
	if s.state == store.StateCompleted && !s.unknownResult {
		rec.Result = &store.Result{Status: 200}
	}
	if s.taken {
		rec.Reconcile.Owner = theirs
	}
	rec.Reconcile.Voids = s.voiding
	rec.Steps = s.stored()
	rec.Doubt = s.doubt
	rec.Attention.Reasons = s.listed
	rec.Retry.Attempt = int(s.attempt)
	rec.Downstream.VoidGeneration = int(s.generation)
	rec.Window = window
	rec.Lease.Fence = 1
	rec.Lease.LockedUntil = s.lockedUntil.time()
	rec.Lease.HeartbeatAt = s.ownerWrote.time()
	rec.Reconcile.Until = s.takenUntil.time()
	rec.Attention.At = s.attention.time()
	rec.Retry.FirstAttemptAt = s.firstAttempt.time()
	rec.ExpiresAt = s.expires.time()
	return rec
}

func shapeOf(rec store.Record) shape {
	s := shape{
		state: rec.State, mode: rec.Recovery.Mode, transactional: rec.Recovery.Transactional,
		handler: rec.Recovery.HandlerKind, source: rec.Recovery.Source, keyExpires: since(rec.Downstream.KeyExpiresAt),
		unknownResult: rec.State == store.StateCompleted && rec.Result == nil,
		taken:         rec.Reconcile.Owner != "", voiding: rec.Reconcile.Voids, takenUntil: since(rec.Reconcile.Until),
		doubt: rec.Doubt, endedInDoubt: rules.EndedInDoubt(&rec), repeatableJob: rec.Recovery.RepeatableJob,
		listed: rec.Attention.Reasons, attention: since(rec.Attention.At),
		attempt:     uint8(rec.Retry.Attempt),             //nolint:gosec // The search bounds it.
		generation:  uint8(rec.Downstream.VoidGeneration), //nolint:gosec // The same.
		marks:       marksOf(&rec),
		lockedUntil: since(rec.Lease.LockedUntil), ownerWrote: since(rec.Lease.HeartbeatAt),
		firstAttempt: since(rec.Retry.FirstAttemptAt), expires: since(rec.ExpiresAt),
	}
	return s.normalized()
}

// later is the same record after a while.
func (s shape) later(d time.Duration) shape {
	s.lockedUntil = s.lockedUntil.after(d)
	s.ownerWrote = s.ownerWrote.after(d)
	s.takenUntil = s.takenUntil.after(d)
	s.attention = s.attention.after(d)
	s.firstAttempt = s.firstAttempt.after(d)
	s.expires = s.expires.after(d)
	s.keyExpires = s.keyExpires.after(d)
	return s.normalized()
}

// normalized drops the details that no longer affect any rule.
func (s shape) normalized() shape {
	if s.state == store.StateAbsent {
		return shape{
			lockedUntil: unset, ownerWrote: unset, takenUntil: unset, attention: unset,
			firstAttempt: unset, keyExpires: unset, expires: unset,
		}
	}
	if s.state == store.StateCompleted {
		s.marks = marks{} // They are for people.
	}
	if s.final() || s.state == store.StateRetryable && s.firstAttempt == unset {
		// Only a late doubt makes it unknown. That counts from itself, or from the end of a lease that is not over yet.
		s.ownerWrote = unset
		if s.lockedUntil < 0 {
			s.lockedUntil = unset
		}
	}
	switch { // the later of the two counts
	case s.ownerWrote == unset || s.lockedUntil == unset:
	case s.ownerWrote <= s.lockedUntil:
		s.ownerWrote = unset
	case s.state == store.StateUnknown && s.lockedUntil < 0:
		s.lockedUntil = unset
	}
	const waited, tomorrow = instant(askAfter), instant(attention)
	switch {
	case s.lockedUntil <= -tomorrow:
		s.lockedUntil = -tomorrow - waited
	case s.lockedUntil < -waited:
		s.lockedUntil = -waited
	}
	s.ownerWrote = s.ownerWrote.notBefore(-waited)
	s.takenUntil = s.takenUntil.notBefore(-2 * instant(tick))
	s.attention = s.attention.eitherOr(0, tomorrow, -waited)
	if s.listed != 0 && s.attention != unset {
		s.attention = -waited // it is listed: since when is for people
	}
	s.firstAttempt = s.firstAttempt.eitherOr(-instant(memory), 0, -instant(day))
	s.keyExpires = s.keyExpires.eitherOr(0, instant(memory), instant(memory-day))
	// The window is counted from the outcome.
	s.expires = s.expires.eitherOr(2*instant(margin), instant(window+margin), s.expires)
	s.expires = s.expires.notBefore(-2 * instant(tick))
	return s
}

// ended reports whether the record may be forgotten after its window.
func (s *shape) ended() bool {
	return s.final() || s.state == store.StateRetryable && s.listed == 0 && !s.halfDone() && !s.record(theirs).InDoubt()
}

// final is [store.Record.Finished].
func (s *shape) final() bool {
	return s.state == store.StateCompleted || s.state == store.StateFailed || s.state == store.StateTerminated
}

// A mark is the shape of a [store.Step]. Its time matters only to a step with a memory of its own, and is left out.
type mark struct {
	set   bool
	step  stepID
	state store.StepState
	text  bool
	epoch uint8
}

// marks are in the record's order.
type marks [stepCount + 1]mark

const text = "x" // any id or refusal

func marksOf(rec *store.Record) (ms marks) {
	for i, m := range rec.Steps {
		hasText := m.ProviderID != "" || m.DeclineReason != ""
		step := stepID(slices.Index(stepNames(), m.Name))          //nolint:gosec // one of four
		ms[i] = mark{true, step, m.State, hasText, uint8(m.Epoch)} //nolint:gosec // 0 or 1
	}
	return ms
}

func (ms *marks) stored() (all []store.Step) {
	for _, m := range ms {
		if !m.set {
			break
		}
		whole := store.Step{Name: m.step.String(), StartedAt: now(), State: m.state, Epoch: int(m.epoch)}
		if m.text && m.finished() {
			whole.ProviderID = text
		} else if m.text {
			whole.DeclineReason = text
		}
		all = append(all, whole)
	}
	return all
}

// mark returns a step's mark. A step without one was not begun.
func (ms *marks) mark(step stepID) mark {
	for i := 0; i < len(ms) && ms[i].set; i++ {
		if ms[i].step == step {
			return ms[i]
		}
	}
	return mark{step: step, state: store.StepNotStarted}
}

// interrupted returns the step that is open or in doubt, or else the first step.
func (ms *marks) interrupted() (step stepID, ok bool) {
	for _, m := range ms {
		if m.set && (m.state == store.StepStarted || m.state == store.StepInDoubt) {
			return m.step, true
		}
	}
	return reserve, false
}

func (ms *marks) halfDone() bool { return slices.ContainsFunc(ms[:], mark.finished) }

func (m mark) finished() bool { return m.state == store.StepCompleted }

// key returns the key that the step would get now.
func (s *shape) key(step stepID) keyID { return keyID(s.generation + perEpoch*s.mark(step).epoch) }
