package modelcheck

import "github.com/claimonce/claimonce/store"

// reconcile tries a reconciler's next moves: take the record, ask the provider, write the answer, or stop.
func (m *model) reconcile(s *state, j int) {
	a := &s.reconcilers[j]
	if a.at != free {
		n := *s
		n.reconcilers[j] = reconciler{}
		m.emit(move{who: theReconciler, does: "stops"}, n)
	}
	switch a.at {
	case free:
		m.takes(s, j)
	case taken:
		m.asks(s, j)
	case answered:
		if !a.current {
			return // the record changed since it was taken: the answer is void
		}
		for _, v := range m.answers(a) {
			n := *s
			decided := m.put(&n, v, noWorker, right)
			n.reconcilers[j] = reconciler{}
			m.emit(move{who: theReconciler, verb: v, result: decided.outcome, broken: decided.broken}, n)
		}
	}
}

// answers returns the answers that a reconciler may give.
func (m *model) answers(a *reconciler) []verb {
	switch {
	case a.found && m.isJob(): // No reconciler may complete a job, so a person gives its answer.
		return []verb{operatorCompleted}
	case a.found && !m.Payout && !m.OneStep:
		return []verb{resolveCompleted}
	case a.found:
		return []verb{resolveHappened}
	case m.Provider == Voids:
		return []verb{voidRetryable, resolveFailed}
	}
	return []verb{resolveRetryable}
}

func (m *model) takes(s *state, j int) {
	if s.spent.takes == m.Takes || m.Reconcilers == 1 && s.reconcilers[1-j].at != free {
		return
	}
	v := take
	if m.Provider == Voids {
		v = takeVoids
	}
	for _, c := range m.clocks(s) {
		n := *s
		decided := m.put(&n, v, noWorker, c)
		if !decided.write {
			continue
		}
		n.spent.takes++
		n.spent.clocks += one(c == farOff)
		x := m.shape(&n)
		if step, named := x.interrupted(); x.state == store.StateUnknown && (named || !m.Payout) {
			n.reconcilers[j] = reconciler{at: taken, current: true, step: step, below: x.key(step)}
		}
		m.emit(move{who: theReconciler, verb: v, result: decided.outcome, clock: c, broken: decided.broken}, n)
	}
}

func (m *model) asks(s *state, j int) {
	a := &s.reconcilers[j]
	for _, c := range m.clocks(s) {
		if a.current && !m.catalogue.mayAsk(s.record, c) {
			continue
		}
		n := *s
		n.spent.clocks += one(c == farOff)
		does := "asks the provider"
		if m.Provider == Voids {
			n.psp[a.step].void |= a.below.older()
			does = "voids the older keys at the provider"
		}
		b := &n.reconcilers[j]
		b.at = answered
		b.found = s.psp[a.step].effects > 0
		if b.found {
			does += ": it took effect"
		} else {
			does += ": no effect"
		}
		m.emit(move{who: theReconciler, does: does, clock: c}, n)
		return // the first clock that may ask is enough
	}
}

// operate tries an operator's moves: an override, or a truthful answer after waiting as a reconciler does.
func (m *model) operate(s *state) {
	if s.spent.people == m.People {
		return
	}
	x := m.shape(s)
	if x.state == store.StateCompleted { // The rules alone must stop an operator who is wrong.
		m.decides(s, operatorRetryable, operatorTerminated, operatorFailed, overrideAllowRetry)
		return
	}
	if x.state == store.StateFailed || x.state == store.StateRetryable && x.doubt == store.DoubtNone && !x.halfDone() {
		m.decides(s, operatorTerminated) // The operator relies on the record, and does not ask the provider.
	}
	unrecorded := m.unrecorded(s, reserve) || m.unrecorded(s, transfer) || m.unrecorded(s, releaseHold)
	if m.catalogue.mayAsk(s.record, right) && (x.state != store.StateRetryable || !s.underWay()) {
		if m.done(s) {
			m.decides(s, operatorCompleted)
		} else if !unrecorded {
			m.decides(s, operatorRetryable, operatorTerminated, operatorFailed)
		}
		if step, ok := x.interrupted(); ok && m.Payout && m.unrecorded(s, step) {
			m.decides(s, operatorHappened)
		}
	}
	if !s.quiet() { // An override beside a running worker is at the operator's own risk.
		return
	}
	if m.Payout && unrecorded {
		return // So is an override of a payout whose interrupted step took effect.
	}
	again := *s
	for step := range renamed {
		if m.unrecorded(s, step) {
			again.psp[step].effects = 0 // The operator wants it to run again. A finished step must not.
		}
	}
	m.decides(&again, overrideAllowRetry)
}

func (m *model) decides(s *state, verbs ...verb) {
	for _, v := range verbs {
		n := *s
		decided := m.put(&n, v, noWorker, right)
		if !decided.write {
			continue
		}
		n.spent.people++
		for step := 0; decided.newKeys && step < stepCount; step++ {
			n.psp[step].known = 0
			n.psp[step].void = 0
		}
		m.emit(move{who: theOperator, verb: v, result: decided.outcome, broken: decided.broken}, n)
	}
}
