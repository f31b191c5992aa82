package modelcheck

// visit reports whether the search must go on from a sorted state.
//
// It need not if it has seen the same state with one more fault or delivery to spare. Everything that can follow this
// state can follow that one too. TestSkippedStatesHideNothing checks this.
func (s *set) visit(next *state) bool {
	rest := next.hashWithoutBudget()
	if !s.add(next.spent.hash(rest)) {
		return false
	}
	b := next.spent
	for _, spent := range [...]*uint8{
		&b.crashes, &b.calls, &b.requests, &b.errors, &b.takes, &b.people, &b.windows, &b.clocks,
	} {
		if *spent == 0 {
			continue
		}
		if *spent--; s.has(b.hash(rest)) {
			return false
		}
		*spent++
	}
	for i := range next.workers {
		richer := *next
		richer.workers[i].left++
		if richer.sorted(); s.has(richer.hash()) {
			return false
		}
	}
	return true
}

// A set of hashes, a quarter to three quarters full.
type set struct {
	slots []uint64
	n     int
}

func newSet() *set { return &set{slots: make([]uint64, 1<<12)} }

// add reports whether h is new.
func (s *set) add(h uint64) bool {
	if s.n*4 > len(s.slots)*3 {
		old := s.slots
		s.slots, s.n = make([]uint64, 2*len(old)), 0
		for _, h := range old {
			if h != 0 {
				s.add(h)
			}
		}
	}
	at := s.slot(h)
	if s.slots[at] == h {
		return false
	}
	s.slots[at] = h
	s.n++
	return true
}

func (s *set) has(h uint64) bool { return s.slots[s.slot(h)] == h }

// slot returns the place where h is, or where it belongs.
func (s *set) slot(h uint64) uint64 {
	last := uint64(len(s.slots)) - 1
	at := h & last
	for s.slots[at] != h && s.slots[at] != 0 {
		at = (at + 1) & last
	}
	return at
}
