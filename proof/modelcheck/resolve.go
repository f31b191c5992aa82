package modelcheck

import "github.com/claimonce/claimonce/store"

// reconcile tries a reconciler's next moves: take the record, ask the provider, write the answer, or stop.
func (m *model) reconcile(s *state, j int) {
	a := &s.asking[j]
	if a.at != free {
		n := *s
		n.asking[j] = asker{}
		m.tell(deed{who: theReconciler, does: "stops"}, n)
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
		verbs := []verb{resolveReleased}
		if a.yes {
			verbs = []verb{resolveCompleted}
		} else if m.Provider == Voids {
			verbs = []verb{voidReleased, resolveFailed}
		}
		for _, v := range verbs {
			n := *s
			said := m.put(&n, v, -1, right)
			n.asking[j] = asker{}
			m.tell(deed{who: theReconciler, verb: v, result: said.outcome, broken: said.broken}, n)
		}
	}
}

func (m *model) takes(s *state, j int) {
	if s.spent.takes == m.Takes || m.Reconcilers == 1 && s.asking[1-j].at != free {
		return
	}
	v := take
	if m.Provider == Voids {
		v = takeVoids
	}
	for _, c := range m.clocks(s) {
		n := *s
		said := m.put(&n, v, -1, c)
		if !said.write {
			continue
		}
		n.spent.takes++
		n.spent.clocks += one(c == broken)
		if m.shape(&n).state == store.StateUnknown {
			n.asking[j] = asker{at: taken, current: true, below: m.shape(&n).generation}
		}
		m.tell(deed{who: theReconciler, verb: v, result: said.outcome, clock: c, broken: said.broken}, n)
	}
}

func (m *model) asks(s *state, j int) {
	a := &s.asking[j]
	for _, c := range m.clocks(s) {
		if a.current && !m.book.mayAsk(s.record, c) {
			continue
		}
		n := *s
		n.spent.clocks += one(c == broken)
		does := "asks the provider"
		if m.Provider == Voids {
			n.psp.void |= 1<<a.below - 1
			does = "voids the older keys at the provider"
		}
		b := &n.asking[j]
		b.at, b.yes = answered, s.psp.effects >= s.psp.wanted
		if b.yes {
			does += ": it took effect"
		} else {
			does += ": no effect"
		}
		m.tell(deed{who: theReconciler, does: does, clock: c}, n)
		return // the first clock that may ask is enough
	}
}

// operate tries an operator's moves: an override, or a truthful answer after waiting as a reconciler does.
func (m *model) operate(s *state) {
	if s.spent.people == m.People {
		return
	}
	shape := m.shape(s)
	done := s.psp.effects >= s.psp.wanted
	decides := func(wanted uint8, verbs ...verb) {
		for _, v := range verbs {
			n := *s
			if said := m.put(&n, v, -1, right); said.write {
				n.spent.people++
				n.psp.wanted = wanted
				m.tell(deed{who: theOperator, verb: v, result: said.outcome, broken: said.broken}, n)
			}
		}
	}
	waited := m.book.mayAsk(s.record, right) && (shape.state != store.StateReleased || !s.underWay())
	switch {
	case waited && done:
		decides(s.psp.wanted, operatorCompleted)
	case waited:
		decides(s.psp.wanted, operatorReleased, operatorFailed)
	}
	if s.quiet() { // An override beside a running worker is at the operator's own risk.
		decides(s.psp.effects+1, overrideRelease, overrideForget)
		decides(s.psp.wanted, dismiss)
	}
}
