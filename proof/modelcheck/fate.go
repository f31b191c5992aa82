package modelcheck

import (
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// broken says which promises a state breaks.
func (m *model) broken(s *state) (p Promise) {
	x := m.shape(s)
	key := uint8(1) << x.generation
	claimable := m.book.ask(s.record, claim, false, right).outcome == rules.OutcomeClaimed
	recognised := s.psp.known&key != 0
	if s.psp.effects > s.psp.wanted {
		p |= Once
	}
	nothingRuns := x.state == store.StateAbsent || x.state == store.StateReleased
	if s.psp.effects >= s.psp.wanted && !s.over &&
		(x.state == store.StateFailed || nothingRuns && claimable && !recognised) {
		p |= NoFalseNothing
	}
	if nothingRuns && s.psp.void&key != 0 {
		p |= LiveKey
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
	dismissed := s.state == store.StateReleased && s.attention == unset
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
