package modelcheck

// A provider counts the effects of each step.
type provider [stepCount]account

type account struct {
	effects uint8 // 2 stands for more, too
	known   uint8 // a set of keys that were executed and are recognised
	void    uint8 // a set of keys that are refused for ever
}

// A keyID is a downstream key of one step: its generation, plus perEpoch if the step has got a new key.
type keyID uint8

const perEpoch = 4

func (k keyID) bit() uint8 { return 1 << k }

// older returns the set of the keys of earlier generations.
func (k keyID) older() uint8 { return k.bit() - (k - k%perEpoch).bit() }

// execute is false if the key is void.
func (a *account) execute(kind Provider, key keyID) bool {
	switch {
	case a.void&key.bit() != 0:
		return false
	case a.known&key.bit() != 0:
		return true
	case kind == Recognises || kind == Forgets:
		a.known |= key.bit()
	}
	a.effects = min(a.effects+1, 2)
	return true
}

// effect is a request to the provider.
func (m *model) effect(s *state, i int) {
	w := &s.workers[i]
	done := *s
	if !done.psp[w.step].execute(m.Provider, w.key) {
		m.returns(s, i, notCommitted, notBegun, "is refused by the provider, since its key is void")
		return
	}
	m.stepEnds(&done, i, finished, "has its effect")
	if s.spent.errors < m.Errors && s.psp[w.step].known&w.key.bit() == 0 {
		m.refusals(*s, i)
	}
	if s.spent.requests == m.BadRequests {
		return
	}
	done.spent.requests++
	m.returns(&done, i, plainError, timedOut, "has its effect, and sees a time-out")
	m.returns(&done, i, lastPlainError, timedOut, "has its effect, sees a time-out, and gives up")
	m.returns(&done, i, suspect, timedOut, "has its effect, and sees a time-out")
	lost := *s
	lost.spent.requests++
	m.returns(&lost, i, plainError, timedOut, "loses its request, and sees a time-out")
	if l := &lost.workers[i]; !w.late {
		l.late = true
		l.lateStep = w.step
		l.lateKey = w.key
		l.lateFor = 0
		m.returns(&lost, i, plainError, timedOut, "sees a time-out while its request is on its way")
		m.returns(&lost, i, suspect, timedOut, "sees a time-out while its request is on its way")
	}
}

// refusals tries each way in which the provider can refuse a request.
func (m *model) refusals(s state, i int) {
	w := &s.workers[i]
	s.spent.errors++
	if w.mayDecline {
		m.stepEnds(&s, i, declined, "is declined by the provider")
	} else {
		m.returns(&s, i, fail, declined, "is declined by the provider")
	}
	m.returns(&s, i, notCommitted, notBegun, "is refused for now by the provider")
	m.returns(&s, i, lastNotCommitted, notBegun, "is refused for now by the provider, and gives up")
	if m.Payout && w.key < perEpoch {
		m.returns(&s, i, notCommitted, newKey, "is refused by the provider, and asks for a new key")
	}
}

// done reports whether the handler's last effect has happened.
func (m *model) done(s *state) bool {
	p := &s.psp
	return p[reserve].effects > 0 && (!m.Payout || p[transfer].effects+p[releaseHold].effects > 0)
}

// unrecorded reports whether a step took effect, but is not marked as finished.
func (m *model) unrecorded(s *state, step stepID) bool {
	return s.psp[step].effects > 0 && !m.shape(s).mark(step).finished()
}
