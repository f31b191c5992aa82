package modelcheck

import (
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// call makes the store call that worker i waits for. Delaying it models a slow or retried call.
func (m *model) call(s *state, i int) {
	w := &s.workers[i]
	if w.wrote { // the identical call again finds its own revision
		n := *s
		m.hears(&n, i, answer{write: true, outcome: m.outcomeOf(s, w.doing), next: s.record}, right)
		m.notAnswered(s, i)
		return
	}
	if w.claimed != 0 && !w.orphaned { // as does one whose first try has not arrived yet
		n := *s
		m.store(&n, w.claimed, callers, i)
		m.hears(&n, i, answer{write: true, outcome: rules.OutcomeClaimed, next: n.record}, right)
		m.notAnswered(s, i)
		return
	}
	for _, c := range m.clocks(s) {
		n := *s
		if c == broken {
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
		d := told(i, w.doing, a, c)
		d.does = "gets no answer, though it was written"
		m.tell(d, lost)
		if w.doing == claim && a.outcome == rules.OutcomeClaimed && w.claimed == 0 {
			late := before
			late.spent.calls++
			l := &late.workers[i]
			l.claimed, l.expected = a.next, m.counts(&late)
			const does = "gets no answer to its claim, which is still on its way"
			m.tell(deed{who: int8(i), does: does, clock: c}, late) //nolint:gosec // one of three
		}
	}
}

// counts reports whether an unexpired record is stored.
func (m *model) counts(s *state) bool {
	x := m.shape(s).expires
	return s.record != absent && (x == unset || x > 0)
}

// outcomeOf returns the outcome of a call that landed.
func (m *model) outcomeOf(s *state, v verb) rules.Outcome {
	state := m.shape(s).state
	switch {
	case v != claim:
		return rules.OutcomeApplied
	case state == store.StateInProgress:
		return rules.OutcomeClaimed
	case state == store.StateUnknown:
		return rules.OutcomePending
	}
	return rules.OutcomeExhausted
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
	v := giveUpBefore
	if w.claimed != 0 && w.expected {
		v = giveUpKnown
	} else if w.claimed != 0 {
		v = giveUp
	}
	n := *s
	a := m.put(&n, v, i, right)
	n.workers[i].leaves()
	m.tell(told(i, v, a, right), n)
	n = *s
	n.workers[i].leaves()
	m.tell(deed{who: int8(i), does: "gives up its claim, and cannot say so"}, n) //nolint:gosec // one of three
}

// hears applies the store's answer to a worker.
func (m *model) hears(s *state, i int, a answer, c skew) {
	w := &s.workers[i]
	d := told(i, w.doing, a, c)
	switch {
	case w.doing == begin:
		if m.begun(s, i, a); a.outcome == rules.OutcomeRefused {
			d.broken |= NoneStranded // This handler is correct, so it could never go on.
		}
	case w.doing == claim && a.outcome == rules.OutcomeClaimed:
		m.claimed(s, i)
	case w.doing == claim && a.outcome == rules.OutcomePending && w.owns:
		w.calls(neverStarted) // a reconciler found it abandoned before it knew that it had won
	default:
		w.leaves()
	}
	m.tell(d, *s)
}

func (m *model) begun(s *state, i int, a answer) {
	w := &s.workers[i]
	applied := a.outcome == rules.OutcomeApplied
	if applied && a.write {
		w.trust, w.unsaved = min(w.trust, w.tried), false
	}
	if !applied || w.trust >= trusted { // answered too late: another may have been told that nothing was begun
		w.calls(plainError)
		w.end = notBegun
		return
	}
	w.at, w.doing, w.tried, w.wrote = acting, nothing, 0, false
	w.key = m.shape(s).key(w.step)
	if m.Payout { // The ledger asks the rules what a refusal means, with the record that it wrote last.
		refused := m.book.askAt(progress{step: w.step, end: declined}, s.record, renew, true, right)
		w.mayDecline = m.book.shapes[refused.next].mark(w.step).state == store.StepDeclined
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
		m.tell(deed{who: theNetwork, does: "a claim arrives late"}, n)
	}
	if w.late {
		n := *s
		n.psp[w.lateStep].execute(m.Provider, w.lateKey)
		l := &n.workers[i]
		l.late, l.lateStep, l.lateKey, l.lateFor = false, 0, 0, 0
		m.tell(deed{who: theProvider, does: "executes a request that came late"}, n)
	}
}
