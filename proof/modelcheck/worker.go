package modelcheck

import (
	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/store"
)

// work tries the next moves of worker i.
func (m *model) work(s *state, i int) {
	w := &s.workers[i]
	switch w.at {
	case idle:
		if w.deliveries > 0 {
			n := *s
			n.workers[i].deliveries--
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
		m.emit(move{who: int8(i), does: "dies"}, n) //nolint:gosec // one of three
	}
	m.renewal(s, i)
}

// calls sets the worker's next store call. The lease is checked only after a claim or a Begin.
func (w *worker) calls(v verb) {
	if w.marked && v != begin {
		w.end = notBegun // The handler has returned before its step.
	}
	w.marked = false
	w.at = calling
	w.doing = v
	w.tried = 0
	w.wrote = false
	if !w.needsTrust() {
		w.trust = 0
		w.key = 0
		w.mayDecline = false
	}
}

// needsTrust reports whether the worker may still have an effect, so that the age of its lease matters.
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
	m.emit(move{who: int8(i), does: does}, n) //nolint:gosec // one of three
}

// renewal renews the lease until the outcome is written. A failed renewal is the same as none.
func (m *model) renewal(s *state, i int) {
	w := &s.workers[i]
	old := m.shape(s).lockedUntil < instant(lease)
	if !w.owns || !old || w.at == calling && (w.needsTrust() || w.doing == neverStarted) {
		return
	}
	for _, c := range m.clocks(s) {
		n := *s
		if a := m.put(&n, renew, i, c); a.write {
			n.workers[i].trust = 0
			m.emit(moveOf(i, renew, a, c), n)
		}
	}
}

// moveOf describes a store call of worker i.
func moveOf(i int, v verb, a decision, c skew) move {
	return move{who: int8(i), verb: v, result: a.outcome, clock: c, broken: a.broken} //nolint:gosec // one of three
}

// beforeEffect tries the moves of a handler before a step.
func (m *model) beforeEffect(s *state, i int) {
	n := *s
	if m.Provider != Transaction {
		m.callsNow(&n, i, begin)
	} else if n.workers[i].trust < trusted {
		n.workers[i].at = acting
		m.emit(move{who: int8(i), does: "opens its transaction"}, n) //nolint:gosec // one of three
	}
	if s.workers[i].trust >= trusted { // its context has ended
		n = *s
		m.callsNow(&n, i, plainError)
		return
	}
	if s.workers[i].marked { // It makes no call, so it cannot learn what has become of the record.
		n = *s
		n.workers[i].marked = false
		n.workers[i].at = acting
		m.emit(move{who: int8(i), does: "relies on its claim's mark"}, n) //nolint:gosec // one of three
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
		w.at = running
		w.step = step
		if x := m.shape(s); x.mark(step).state == store.StepStarted {
			w.marked = true
			w.key = x.key(step)
		}
	}
	w.doing = nothing
	w.tried = 0
	w.wrote = false
}

// call makes the store call that worker i waits for. Delaying it models a slow or retried call.
func (m *model) call(s *state, i int) {
	w := &s.workers[i]
	if w.wrote { // The repeated call finds its own revision.
		n := *s
		m.hears(&n, i, decision{write: true, outcome: m.outcomeOf(s, w.doing), next: s.record}, right)
		m.notAnswered(s, i)
		return
	}
	if w.claimed != 0 && !w.orphaned { // So does a repeated claim whose first try is still in flight.
		n := *s
		m.store(&n, w.claimed, callers, i)
		m.hears(&n, i, decision{write: true, outcome: outcome.Claimed, next: n.record}, right)
		m.notAnswered(s, i)
		return
	}
	for _, c := range m.clocks(s) {
		n := *s
		if c == farOff {
			n.spent.clocks++
		}
		before := n
		a := m.put(&n, w.doing, i, c)
		m.hears(&n, i, a, c)
		if !a.write || s.spent.calls == m.LostCalls {
			continue
		}
		lost := before
		lost.spent.calls++
		m.put(&lost, w.doing, i, c)
		lost.workers[i].wrote = true
		d := moveOf(i, w.doing, a, c)
		d.does = "gets no answer, though it was written"
		m.emit(d, lost)
		if w.doing == claim && a.outcome == outcome.Claimed && w.claimed == 0 {
			late := before
			late.spent.calls++
			l := &late.workers[i]
			l.claimed = a.next
			l.expected = m.hasLiveRecord(&late)
			const does = "gets no answer to its claim, which is still on its way"
			m.emit(move{who: int8(i), does: does, clock: c}, late) //nolint:gosec // one of three
		}
	}
}

// hasLiveRecord reports whether an unexpired record is stored.
func (m *model) hasLiveRecord(s *state) bool {
	x := m.shape(s).expires
	return s.record != absent && (x == unset || x > 0)
}

// outcomeOf returns the outcome of a call that landed.
func (m *model) outcomeOf(s *state, v verb) outcome.Outcome {
	state := m.shape(s).state
	switch {
	case v != claim:
		return outcome.Applied
	case state == store.StateInProgress:
		return outcome.Claimed
	case state == store.StateUnknown:
		return outcome.Pending
	}
	return outcome.Exhausted
}

// notAnswered gives up a claim. That takes one more call, which may fail too.
func (m *model) notAnswered(s *state, i int) {
	w := &s.workers[i]
	switch {
	case w.doing == begin:
		m.returns(s, i, plainError, notBegun, "gives up waiting for Begin")
		return
	case w.doing != claim:
		return // an outcome is tried until it lands, is refused, or the process ends
	}
	v := withdrawBefore
	if w.claimed != 0 && w.expected {
		v = withdrawKnown
	} else if w.claimed != 0 {
		v = withdraw
	}
	n := *s
	a := m.put(&n, v, i, right)
	n.workers[i].leaves()
	m.emit(moveOf(i, v, a, right), n)
	n = *s
	n.workers[i].leaves()
	m.emit(move{who: int8(i), does: "gives up its claim, and cannot say so"}, n) //nolint:gosec // one of three
}

// hears applies the store's answer to a worker.
func (m *model) hears(s *state, i int, a decision, c skew) {
	w := &s.workers[i]
	d := moveOf(i, w.doing, a, c)
	switch {
	case w.doing == begin:
		m.begun(s, i, a)
		if a.outcome == outcome.NotAllowed {
			d.broken |= NoneStranded // This handler is correct, so it could never go on.
		}
	case w.doing == claim && a.outcome == outcome.Claimed:
		m.claimed(s, i)
	case w.doing == claim && a.outcome == outcome.Pending && w.owns:
		w.calls(neverStarted) // a reconciler found it abandoned before it knew that it had won
	default:
		w.leaves()
	}
	m.emit(d, *s)
}

// begun applies the store's answer to a Begin.
func (m *model) begun(s *state, i int, a decision) {
	w := &s.workers[i]
	applied := a.outcome == outcome.Applied
	if applied && a.write {
		w.trust = min(w.trust, w.tried)
		w.unsaved = false
	}
	if !applied || w.trust >= trusted { // After a late answer, another worker may believe that nothing was begun.
		w.calls(plainError)
		w.end = notBegun
		return
	}
	w.at = acting
	w.doing = nothing
	w.tried = 0
	w.wrote = false
	w.key = m.shape(s).key(w.step)
	if m.Payout { // The ledger asks the rules what a refusal means, with the record that it wrote last.
		refused := m.catalogue.decideAt(progress{step: w.step, end: declined}, s.record, renew, true, right)
		w.mayDecline = m.catalogue.shapes[refused.next].mark(w.step).state == store.StepDeclined
	}
}

// arrivals delivers the calls that were in flight when worker i stopped waiting.
func (m *model) arrivals(s *state, i int) {
	w := &s.workers[i]
	if w.claimed != 0 {
		n := *s
		waits := !w.orphaned
		record := w.claimed
		m.store(&n, record, nobodys, i)
		if waits {
			n.ownedBy(i)
			n.workers[i].wrote = true
		}
		m.emit(move{who: theNetwork, does: "a claim arrives late"}, n)
	}
	if w.late {
		n := *s
		n.psp[w.lateStep].execute(m.Provider, w.lateKey)
		l := &n.workers[i]
		l.late = false
		l.lateStep = 0
		l.lateKey = 0
		l.lateFor = 0
		m.emit(move{who: theProvider, does: "executes a request that came late"}, n)
	}
}
