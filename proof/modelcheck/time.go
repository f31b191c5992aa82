package modelcheck

import "slices"

// pass lets time pass.
func (m *model) pass(s *state) {
	if m.mayTick(s) {
		n := *s
		// After the window, old messages are refused, so any message is a new operation.
		if n.over = false; s.over && m.shape(s).ended() {
			n.psp = provider{}
			if m.shape(s).halfDone() { // A new operation must not inherit the old one's steps.
				n.deleted()
			}
		}
		m.lapse(&n, aTick, 1)
		m.tell(deed{who: theTime, does: "half a lease passes"}, n)
	}
	if m.Pause == Any || !s.underWay() {
		n := *s
		m.lapse(&n, aDay, trusted+1)
		for step := 0; m.Provider == Forgets && step < stepCount; step++ {
			n.psp[step].known = 0
		}
		if n != *s && !s.over {
			m.tell(deed{who: theTime, does: "a day passes"}, n)
		}
	}
	expires := m.shape(s).expires
	if s.quiet() && expires > instant(window) && expires != unset && s.spent.windows < m.Windows {
		n := *s
		n.spent.windows++
		n.over = true
		m.lapse(&n, aWindow, 0)
		m.tell(deed{who: theTime, does: "the window passes, but for the clocks' margin"}, n)
	}
	if expires <= 0 && !s.over {
		n := *s
		n.deleted()
		m.tell(deed{who: theStore, does: "deletes what has expired"}, n)
	}
}

func (s *state) deleted() {
	s.rewritten()
	s.record = absent
	s.ownedBy(-1)
}

func (m *model) lapse(s *state, p span, ticks uint8) {
	s.record = m.book.later(s.record, p)
	for i := range s.workers {
		w := &s.workers[i]
		if w.claimed != 0 {
			w.claimed = m.book.later(w.claimed, p)
		}
		if w.at != idle && w.needsTrust() {
			w.tried = min(w.tried+ticks, trusted)
			w.trust = min(w.trust+ticks, trusted+one(m.Pause == Short))
		}
		if w.late && m.Pause != Any {
			w.lateFor += ticks
		}
	}
}

// mayTick reports whether a tick can pass without making anybody later than the world allows.
func (m *model) mayTick(s *state) bool {
	latest := [...]uint8{Timely: trusted - 1, Short: trusted}
	return m.Pause == Any || !slices.ContainsFunc(s.workers[:], func(w worker) bool {
		return w.at == acting && w.trust >= latest[m.Pause] || w.late && w.lateFor > 0
	})
}

// underWay reports whether an effect or a claim may still land.
func (s *state) underWay() bool {
	return slices.ContainsFunc(s.workers[:], func(w worker) bool {
		return w.at == acting || w.late || w.claimed != 0
	})
}
