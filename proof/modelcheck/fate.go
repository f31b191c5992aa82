package modelcheck

import (
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// broken says which promises a state breaks.
func (m *model) broken(s *state) (p Promise) {
	x := m.shape(s)
	for step := range renamed {
		if s.psp[step] != (account{}) {
			p |= m.brokenAt(s, step)
		}
	}
	undone := s.psp[transfer].effects > 0 && s.psp[releaseHold].effects > 0
	if undone || m.Payout && x.state == store.StateCompleted && m.counts(s) && !m.done(s) {
		p |= Whole
	}
	if m.book.stranded(s.record) {
		p |= NoneStranded
	}
	trusting := uint8(0)
	for _, w := range s.workers {
		trusting += one((w.at == running || w.at == acting) && w.trust < trusted)
	}
	if trusting > 1 {
		p |= OneRuns
	}
	return p
}

// brokenAt checks the promises about one step.
func (m *model) brokenAt(s *state, step stepID) (p Promise) {
	x, at := m.shape(s), s.psp[step]
	key := x.key(step).bit()
	nothingRuns := x.state == store.StateAbsent || x.state == store.StateRetryable
	if at.effects > 1 {
		p |= Once
	}
	if nothingRuns && at.void&key != 0 {
		p |= LiveKey
	}
	if at.effects == 0 || s.over {
		return p
	}
	next := m.book.ask(s.record, claim, false, right)
	claimable := next.outcome == rules.OutcomeClaimed
	denied := x.state == store.StateFailed || x.mark(step).state == store.StepDeclined
	if m.unrecorded(s, step) && (denied || nothingRuns && claimable && at.known&key == 0) {
		p |= NoFalseNothing
	}
	if m.Payout && claimable &&
		m.book.askAt(progress{step: step}, next.next, beginRenamed, true, right).outcome == rules.OutcomeApplied {
		p |= NoRename
	}
	return p
}

// stranded reports whether a record without a message stays unseen. After two days the scan must list it, and a person
// must be able to resolve it.
func (b *book) stranded(id uint16) bool {
	if b.fates[id] == 0 {
		b.fates[id] = 1
		if b.isStranded(id) {
			b.fates[id] = 2
		}
	}
	return b.fates[id] == 2
}

func (b *book) isStranded(id uint16) bool {
	s := b.shapes[id]
	dismissed := s.state == store.StateRetryable && s.attention == unset
	expires := s.expires < instant(window) // nothing that could run it is left
	if s.state == store.StateAbsent || s.state == store.StateCompleted || s.state == store.StateFailed ||
		dismissed || expires && s.ended() {
		return false
	}
	then := b.later(b.later(id, aDay), aDay)
	if s.trouble == 0 {
		a := b.ask(then, take, false, right)
		if then = a.next; !a.write || b.shapes[then].trouble == 0 {
			return true
		}
	}
	a := b.ask(then, operatorCompleted, false, right)
	return !a.write || b.shapes[a.next].state != store.StateCompleted
}
