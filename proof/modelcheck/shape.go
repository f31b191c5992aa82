package modelcheck

import (
	"slices"
	"strings"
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
	handler       store.HandlerKind
	source        string
	forgotten     bool // no fingerprint
	unknownResult bool // completed by somebody who did not know the result
	taken         bool
	voiding       bool // taken by a reconciler that voids
	doubtful      bool
	trouble       store.Attention
	attempt       uint8
	generation    uint8
	marks

	locked, wrote, takenUntil, attention, first, keyExpires, expires instant
}

const (
	keyOf   = "k"
	queue   = "refunds" // the source of all workers and reconcilers
	request = "v1:a"
	other   = "v1:b"
	mine    = "mine"   // the caller's token
	theirs  = "theirs" // anybody else's
	current = "r1"     // the revision that is stored
)

// theKey names the operation after its first step, so that a handler with only that step is a Call.
func theKey() store.Key { return store.Key{Tenant: "t", Operation: reserve.String(), ID: keyOf} }

func (s shape) record(owner string) store.Record {
	rec := store.Record{Key: theKey()}
	if s.state == store.StateAbsent {
		return rec
	}
	rec.Schema, rec.State, rec.Mode, rec.Transactional = store.SchemaVersion, s.state, s.mode, s.transactional
	rec.Revision, rec.Owner, rec.Fingerprint = current, owner, request
	rec.Handler, rec.Source, rec.KeyExpiresAt = s.handler, s.source, s.keyExpires.time()
	if s.forgotten {
		rec.Fingerprint = ""
	}
	if s.state == store.StateCompleted && !s.unknownResult {
		rec.Result = &store.Result{Status: 200}
	}
	if s.taken {
		rec.TakenBy = theirs
	}
	if s.voiding {
		rec.TakenBy = rules.Voiding + theirs
	}
	rec.Marks, rec.MayHaveEffect, rec.NeedsAttention = s.stored(), s.doubtful, s.trouble
	rec.Attempt, rec.Generation, rec.Window, rec.Fence = int(s.attempt), int(s.generation), window, 1
	rec.LockedUntil, rec.OwnerWroteAt, rec.TakenUntil = s.locked.time(), s.wrote.time(), s.takenUntil.time()
	rec.AttentionAt, rec.FirstAttemptAt, rec.ExpiresAt = s.attention.time(), s.first.time(), s.expires.time()
	return rec
}

func shapeOf(rec store.Record) shape {
	s := shape{
		state: rec.State, mode: rec.Mode, transactional: rec.Transactional,
		handler: rec.Handler, source: rec.Source, keyExpires: since(rec.KeyExpiresAt),
		forgotten: rec.Fingerprint == "", unknownResult: rec.State == store.StateCompleted && rec.Result == nil,
		taken: rec.TakenBy != "", voiding: strings.HasPrefix(rec.TakenBy, rules.Voiding),
		doubtful: rec.MayHaveEffect, trouble: rec.NeedsAttention,
		attempt: uint8(rec.Attempt), generation: uint8(rec.Generation), //nolint:gosec // the search bounds both
		marks:  marksOf(&rec),
		locked: since(rec.LockedUntil), wrote: since(rec.OwnerWroteAt), takenUntil: since(rec.TakenUntil),
		attention: since(rec.AttentionAt), first: since(rec.FirstAttemptAt), expires: since(rec.ExpiresAt),
	}
	return s.plain()
}

// later is the same record after a while.
func (s shape) later(d time.Duration) shape {
	s.locked, s.wrote, s.takenUntil = s.locked.after(d), s.wrote.after(d), s.takenUntil.after(d)
	s.attention, s.first, s.expires = s.attention.after(d), s.first.after(d), s.expires.after(d)
	s.keyExpires = s.keyExpires.after(d)
	return s.plain()
}

// plain drops the details that no longer affect any rule.
func (s shape) plain() shape {
	if s.state == store.StateAbsent {
		return shape{
			locked: unset, wrote: unset, takenUntil: unset, attention: unset,
			first: unset, keyExpires: unset, expires: unset,
		}
	}
	if s.state == store.StateCompleted {
		s.marks = marks{} // They are for people.
	}
	if s.ended() && s.state != store.StateRetryable || s.state == store.StateRetryable && s.first == unset {
		// Only a late doubt makes it unknown. That counts from itself, or from the end of a lease that is not over yet.
		s.wrote = unset
		if s.locked < 0 {
			s.locked = unset
		}
	}
	switch { // the later of the two counts
	case s.wrote == unset || s.locked == unset:
	case s.wrote <= s.locked:
		s.wrote = unset
	case s.state == store.StateUnknown && s.locked < 0:
		s.locked = unset
	}
	const waited, tomorrow = instant(askAfter), instant(attention)
	switch {
	case s.locked <= -tomorrow:
		s.locked = -tomorrow - waited
	case s.locked < -waited:
		s.locked = -waited
	}
	s.wrote, s.takenUntil = s.wrote.notBefore(-waited), s.takenUntil.notBefore(-2*instant(tick))
	s.attention = s.attention.eitherOr(0, tomorrow, -waited)
	if s.trouble != 0 && s.attention != unset {
		s.attention = -waited // it is listed: since when is for people
	}
	s.first = s.first.eitherOr(-instant(memory), 0, -instant(day))
	s.keyExpires = s.keyExpires.eitherOr(0, instant(memory), instant(memory-day))
	// The window is counted from the outcome.
	s.expires = s.expires.eitherOr(2*instant(margin), instant(window+margin), s.expires)
	s.expires = s.expires.notBefore(-2 * instant(tick))
	return s
}

// ended reports whether the record may be forgotten after its window.
func (s *shape) ended() bool {
	if s.state != store.StateRetryable {
		return s.state == store.StateCompleted || s.state == store.StateFailed
	}
	dismissed := s.attention == unset
	return dismissed || s.trouble == 0 && !s.halfDone() && !s.record(theirs).InDoubt()
}

// A mark is the shape of a [store.Mark]. Its time matters only to a step with a memory of its own, and is left out.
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
	for i, m := range rec.Marks {
		step := stepID(slices.Index(stepNames(), m.Step))               //nolint:gosec // one of four
		ms[i] = mark{true, step, m.State, m.Text != "", uint8(m.Epoch)} //nolint:gosec // 0 or 1
	}
	return ms
}

func (ms *marks) stored() (all []store.Mark) {
	for _, m := range ms {
		if !m.set {
			break
		}
		whole := store.Mark{Step: m.step.String(), At: now(), State: m.state, Epoch: int(m.epoch)}
		if m.text {
			whole.Text = text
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
	return mark{step: step, state: store.StepNotBegun}
}

// interrupted returns the step that is open or in doubt, or else the first step.
func (ms *marks) interrupted() (step stepID, ok bool) {
	for _, m := range ms {
		if m.set && (m.state == store.StepOpen || m.state == store.StepInDoubt) {
			return m.step, true
		}
	}
	return reserve, false
}

func (ms *marks) halfDone() bool { return slices.ContainsFunc(ms[:], mark.finished) }

func (m mark) finished() bool { return m.state == store.StepFinished }

// key returns the key that the step would get now.
func (s *shape) key(step stepID) keyID { return keyID(s.generation + perEpoch*s.mark(step).epoch) }
