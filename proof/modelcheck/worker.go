package modelcheck

// work tries the next moves of worker i.
func (m *model) work(s *state, i int) {
	w := &s.workers[i]
	switch w.at {
	case idle:
		if w.left > 0 {
			n := *s
			n.workers[i].left--
			m.callsNow(&n, i, claim)
		}
		return
	case calling:
		m.call(s, i)
	case running:
		m.beforeEffect(s, i)
	case acting:
		if m.Provider == Transaction {
			m.goesOn(s, i, complete, "has prepared its write")
			break
		}
		m.effect(s, i)
	}
	if s.spent.crashes < m.Crashes {
		n := *s
		n.spent.crashes++
		n.workers[i].leaves()
		m.tell(deed{who: int8(i), does: "dies"}, n) //nolint:gosec // one of three
	}
	m.renewal(s, i)
}

// calls sets the worker's next store call. The lease is checked only after a claim or a Begin.
func (w *worker) calls(v verb) {
	w.at, w.doing, w.tried, w.wrote = calling, v, 0, false
	if !w.needsTrust() {
		w.trust, w.key, w.mayDecline = 0, 0, false
	}
}

func (w *worker) needsTrust() bool { return w.at != calling || w.doing == claim || w.doing == begin }

// callsNow makes a call at once. Delaying it would reach no new state.
func (m *model) callsNow(s *state, i int, v verb) {
	s.workers[i].calls(v)
	m.call(s, i)
}

// goesOn makes the next call of worker i.
func (m *model) goesOn(s *state, i int, v verb, does string) {
	n := *s
	n.workers[i].calls(v)
	m.tell(deed{who: int8(i), does: does}, n) //nolint:gosec // one of three
}

// renewal renews the lease until the outcome is written. A failed renewal is the same as none.
func (m *model) renewal(s *state, i int) {
	w := &s.workers[i]
	old := m.shape(s).locked < instant(lease)
	if !w.owns || !old || w.at == calling && (w.needsTrust() || w.doing == neverStarted) {
		return
	}
	for _, c := range m.clocks(s) {
		n := *s
		if a := m.put(&n, renew, i, c); a.write {
			n.workers[i].trust = 0
			m.tell(told(i, renew, a, c), n)
		}
	}
}

func told(i int, v verb, a answer, c skew) deed {
	return deed{who: int8(i), verb: v, result: a.outcome, clock: c, broken: a.broken} //nolint:gosec // one of three
}

// beforeEffect tries the moves of a handler before a step.
func (m *model) beforeEffect(s *state, i int) {
	n := *s
	if m.Provider != Transaction {
		m.callsNow(&n, i, begin)
	} else if n.workers[i].trust < trusted {
		n.workers[i].at = acting
		m.tell(deed{who: int8(i), does: "opens its transaction"}, n) //nolint:gosec // one of three
	}
	if s.workers[i].trust >= trusted { // its context has ended
		n = *s
		m.callsNow(&n, i, plainError)
		return
	}
	if s.spent.errors == m.Errors {
		return
	}
	reports := [...]verb{plainError, drained, notCommitted, fail, lastPlainError, lastNotCommitted, lastDecline}
	for _, v := range reports {
		n = *s
		n.spent.errors++
		m.callsNow(&n, i, v)
	}
}

// claimed starts a winning worker's handler, if its lease can still be trusted.
func (m *model) claimed(s *state, i int) {
	w := &s.workers[i]
	w.trust = w.tried
	v, step := m.replay(m.shape(s))
	switch {
	case w.trust >= trusted:
		w.calls(neverStarted)
		return
	case v != begin:
		w.calls(v)
		return
	case m.isJob() && m.Provider != Transaction:
		w.at = acting
	default:
		w.at, w.step = running, step
	}
	w.doing, w.tried, w.wrote = nothing, 0, false
}
