package modelcheck

import (
	"slices"

	"github.com/claimonce/claimonce/store"
)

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
