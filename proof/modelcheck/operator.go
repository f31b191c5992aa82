package modelcheck

import "github.com/claimonce/claimonce/store"

// operate tries an operator's moves: an override, or a truthful answer after waiting as a reconciler does.
func (m *model) operate(s *state) {
	if s.spent.people == m.People {
		return
	}
	x := m.shape(s)
	unrecorded := m.unrecorded(s, reserve) || m.unrecorded(s, transfer) || m.unrecorded(s, releaseHold)
	if m.book.mayAsk(s.record, right) && (x.state != store.StateRetryable || !s.underWay()) {
		if m.done(s) {
			m.decides(s, operatorCompleted)
		} else if !unrecorded {
			m.decides(s, operatorRetryable, operatorFailed)
		}
		if step, ok := x.interrupted(); ok && m.Payout && m.unrecorded(s, step) {
			m.decides(s, operatorHappened)
		}
	}
	if !s.quiet() { // An override beside a running worker is at the operator's own risk.
		return
	}
	m.decides(s, dismiss)
	if m.Payout && unrecorded && x.state != store.StateCompleted {
		return // So is an override of a payout whose interrupted step took effect.
	}
	again := *s
	for step := range renamed {
		if m.unrecorded(s, step) {
			again.psp[step].effects = 0 // The operator wants it to run again. A finished step must not.
		}
	}
	m.decides(&again, overrideAllowRetry, overrideForget)
}

func (m *model) decides(s *state, verbs ...verb) {
	for _, v := range verbs {
		n := *s
		said := m.put(&n, v, -1, right)
		if !said.write {
			continue
		}
		n.spent.people++
		for step := 0; said.newKeys && step < stepCount; step++ {
			n.psp[step].known, n.psp[step].void = 0, 0
		}
		m.tell(deed{who: theOperator, verb: v, result: said.outcome, broken: said.broken}, n)
	}
}
