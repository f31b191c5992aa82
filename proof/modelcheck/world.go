package modelcheck

import (
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// A Provider says how the provider treats a downstream key.
type Provider uint8

// Kinds of providers, as in docs/guarantees.md.
const (
	Plain       Provider = iota + 1
	Recognises           // executes a key once
	Forgets              // the same for half a day, which a ledger in mode Rerun is told
	Voids                // can refuse a key for ever
	Transaction          // the effect is a write in the completion's own transaction
)

// A Pause is how long a worker may stand still between its last check and its effect.
type Pause uint8

// Pauses.
const (
	Timely Pause = iota // it acts while it may trust its lease, or is dead
	Short               // it may be late, by less than a reconciler's maximum latency
	Any
)

// A World bounds a search: a mode, a provider, and the number of faults of each kind.
type World struct {
	Mode     store.Mode
	Provider Provider
	Pause    Pause
	FastOnes bool // clocks may be fast by the margin
	Payout   bool // the handler has two steps, and a third that compensates a decline

	Workers, Deliveries uint8
	Attempts            int // the bound
	// Clock counts decisions made by a clock that is wrong by far more than the margin.
	Crashes, LostCalls, BadRequests, Errors, People, Windows, Clock uint8
	Reconcilers, Takes                                              uint8

	Steps int // how many are tried; 0: until nothing new comes
}

type model struct {
	World

	book *book
	tell func(d deed, next state)
}

func newModel(w World, step Step) *model {
	sameKey := w.Mode == store.Rerun && w.Provider == Forgets
	claim := rules.Claim{Mode: w.Mode, Transactional: w.Provider == Transaction, Handler: w.handler()}
	claim.Job = w.isJob() && !claim.Transactional
	return &model{World: w, book: newBook(step, limits(w.Attempts, sameKey), claim)}
}

func (m *model) start() state {
	s := state{}
	for i := range m.Workers {
		s.workers[i].left = m.Deliveries
	}
	s.sorted()
	return s
}

// A deed is one step in the story of a broken promise.
type deed struct {
	who    int8 // a worker, or one of those below
	does   string
	verb   verb
	result outcome.Outcome
	clock  skew
	broken Promise
}

const (
	theTime       = -1
	theNetwork    = -2
	theProvider   = -3
	theReconciler = -4
	theOperator   = -5
	theStore      = -6
)

// moves generates all successors of a state.
func (m *model) moves(s *state) {
	for i := range s.workers {
		if i > 0 && s.workers[i] == s.workers[i-1] {
			continue // its twin has done the same
		}
		m.work(s, i)
		m.arrivals(s, i)
	}
	m.pass(s)
	for i := range s.asking {
		if i > 0 && s.asking[i] == s.asking[i-1] {
			continue
		}
		m.reconcile(s, i)
	}
	m.operate(s)
}

// put applies Step's decision to the current record.
func (m *model) put(s *state, v verb, i int, c skew) answer {
	var by worker
	if i >= 0 {
		by = s.workers[i]
	}
	if v == renew && !m.Payout {
		by.progress = progress{} // Saving an end here would add many states, and the payouts cover it.
	}
	a := m.book.askAt(by.progress, s.record, v, by.owns, c)
	if a.write {
		if v == complete && m.Provider == Transaction {
			s.psp[reserve].execute(Transaction, 0)
		}
		m.store(s, a.next, a.owner, i)
	}
	return a
}

func (m *model) store(s *state, record uint16, owner party, i int) {
	s.record = record
	// The window stays over unless the write moves the expiry.
	s.over = s.over && m.shape(s).expires <= instant(2*margin)
	s.rewritten()
	switch owner {
	case callers:
		s.ownedBy(i)
	case nobodys:
		s.ownedBy(-1)
	case unchanged:
	}
}

// clocks returns the skews that a caller may have.
func (m *model) clocks(s *state) []skew {
	switch {
	case m.Clock > s.spent.clocks:
		return allClocks[:]
	case m.FastOnes:
		return allClocks[:broken]
	}
	return allClocks[:fast]
}

var allClocks = [...]skew{right, fast, broken} //nolint:gochecknoglobals // a table

func (m *model) shape(s *state) *shape { return &m.book.shapes[s.record] }

// A Result is what a search found.
type Result struct {
	States int             // that were explored
	Depth  int             // steps to the last of them
	Broken map[Promise]int // the fewest steps that break each promise
}

// Real is the function that is checked.
func Real(r rules.Rules, rec store.Record, ev rules.Event, now time.Time) rules.Decision {
	return r.Step(&rec, ev, now)
}

// Search explores all states, breadth first. If until is not 0, it stops once all those promises are broken.
func Search(w World, step Step, until Promise) Result {
	m := newModel(w, step)
	r := Result{Broken: make(map[Promise]int)}
	seen := newSet()
	start := m.start()
	seen.add(start.hash())
	level, next := []state{start}, []state(nil)
	m.tell = func(d deed, s state) {
		s.sorted()
		if !seen.visit(&s) {
			r.note(d.broken)
			return
		}
		r.note(d.broken | m.broken(&s))
		next = append(next, s)
		r.States++
	}
	for ; len(level) > 0 && (w.Steps == 0 || r.Depth < w.Steps); r.Depth++ {
		for i := range level {
			m.moves(&level[i])
			if until != 0 && r.All()&until == until {
				return r
			}
		}
		level, next = next, level[:0]
	}
	return r
}

func (r Result) note(p Promise) {
	for one := Promise(1); p != 0 && one < promises; one <<= 1 {
		if _, known := r.Broken[one]; p&one != 0 && !known {
			r.Broken[one] = r.Depth + 1
		}
	}
}

// All returns the union of the broken promises.
func (r Result) All() (p Promise) {
	for one := range r.Broken {
		p |= one
	}
	return p
}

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
