package modelcheck

import "github.com/claimonce/claimonce/store"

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
		n.workers[i].ends()
		m.tell(deed{who: int8(i), does: "dies"}, n) //nolint:gosec // one of three
	}
	m.renewal(s, i)
}

// calls sets the worker's next store call. The lease is checked only after a claim or a Begin.
func (w *worker) calls(v verb) {
	w.at, w.doing, w.tried, w.wrote = calling, v, 0, false
	if !w.needsTrust() {
		w.trust, w.generation = 0, 0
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

// beforeEffect tries the moves of a handler that has had no effect yet.
func (m *model) beforeEffect(s *state, i int) {
	n := *s
	m.callsNow(&n, i, begin)
	if s.workers[i].trust >= trusted { // its context has ended
		n = *s
		m.callsNow(&n, i, plainError)
		return
	}
	if s.spent.errors == m.Errors {
		return
	}
	for _, v := range [...]verb{plainError, drained, notCommitted, fail} {
		n = *s
		n.spent.errors++
		m.callsNow(&n, i, v)
	}
}

// effect is a request to the provider.
func (m *model) effect(s *state, i int) {
	w := &s.workers[i]
	done := *s
	if !done.psp.execute(m.Provider, w.generation) {
		m.goesOn(s, i, notCommitted, "is refused by the provider, since its key is void")
		return
	}
	m.goesOn(&done, i, complete, "has its effect")
	if s.spent.errors < m.Errors && s.psp.known&(1<<w.generation) == 0 {
		declined := *s
		declined.spent.errors++
		m.goesOn(&declined, i, fail, "is declined by the provider")
		m.goesOn(&declined, i, notCommitted, "is declined by the provider")
	}
	if s.spent.requests == m.BadRequests {
		return
	}
	done.spent.requests++
	m.goesOn(&done, i, plainError, "has its effect, and sees a time-out")
	m.goesOn(&done, i, suspect, "has its effect, and sees a time-out")
	lost := *s
	lost.spent.requests++
	m.goesOn(&lost, i, plainError, "loses its request, and sees a time-out")
	if w.late == 0 {
		lost.workers[i].late, lost.workers[i].lateFor = 1+w.generation, 0
		m.goesOn(&lost, i, plainError, "sees a time-out while its request is on its way")
		m.goesOn(&lost, i, suspect, "sees a time-out while its request is on its way")
	}
}

// execute is false if the key is void.
func (p *provider) execute(kind Provider, generation uint8) bool {
	key := uint8(1) << generation
	switch {
	case p.void&key != 0:
		return false
	case p.known&key != 0:
		return true
	case kind == Recognises || kind == Forgets:
		p.known |= key
	}
	p.effects = min(p.effects+1, p.wanted+1)
	return true
}

// claimed starts a winning worker's handler, if its lease can still be trusted.
func (m *model) claimed(s *state, i int) {
	w := &s.workers[i]
	w.trust, w.generation = w.tried, m.shape(s).generation
	switch {
	case w.trust >= trusted:
		w.calls(neverStarted)
		return
	case m.Mode == store.Reconcile && m.Provider == Plain:
		w.at = acting // such handlers keep no marks
	default:
		w.at = running
	}
	w.doing, w.tried, w.wrote = nothing, 0, false
}
