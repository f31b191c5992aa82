package modelcheck

import (
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// This file is the model checker's search. It tries every interleaving of workers, reconcilers, an operator and faults
// on one idempotency key, and checks invariants such as "at most one payment". The real state machine,
// rules.Rules.Apply, decides each write. A step of a handler is one recorded provider call.

// A ProviderKind says how the provider treats the idempotency key of a request.
type ProviderKind uint8

// The kinds of providers.
const (
	IgnoresKeys ProviderKind = iota + 1 // executes every request
	HonorsKeys                          // executes a key once
	ForgetsKeys                         // recognizes a key for half a day, and a client in mode Rerun knows that
	VoidsKeys                           // can reject a key forever
	Transaction                         // the effect is a write in the completion's own transaction
)

// A MaxWorkerPause is how long a worker may stand still between the last check of its lease and its effect.
type MaxWorkerPause uint8

// Pauses.
const (
	PauseWithinLease MaxWorkerPause = iota // it acts while it may trust its lease, or is dead
	ShortPause                             // it may be late, but acts before a reconciler asks the provider
	AnyPause
)

// A Scenario bounds a search: a recovery mode (whether a handler runs again after a crash), a provider, and the number
// of faults of each kind.
type Scenario struct {
	Mode     store.RecoveryMode
	Provider ProviderKind
	Pause    MaxWorkerPause
	FastOnes bool // clocks may be fast by the tolerated margin, maxClockSkew
	Payout   bool // the handler has two steps, and a third that compensates a decline
	OneStep  bool // the handler has one step, which its claim does not record as it would for a consumer.Call
	Call     bool // the handler is a consumer.Call, even where a job without steps would be safe

	Workers     uint8 // at most three
	Deliveries  uint8 // for each worker
	Attempts    int   // the client's MaxAttempts
	Reconcilers uint8 // how many work at once: one or two

	// Each of these is how often something may happen in one history.
	Crashes         uint8 // A worker dies.
	LostCalls       uint8 // A write to the store gets no response.
	BadRequests     uint8 // A request to the provider times out.
	Errors          uint8 // A handler fails, or the provider rejects its request.
	OperatorActions uint8 // An operator decides.
	Windows         uint8 // The record's retention period (window) passes.
	Clock           uint8 // A decision is made by a clock that is wrong by far more than the margin.
	Reconciliations uint8 // A reconciler takes the record.

	Steps int // the most moves in one history; with 0, the search goes on until nothing new comes
}

// A model generates the moves of one scenario. It passes each move, with the state that follows, to emit.
type model struct {
	Scenario

	cache *decisionCache
	emit  func(d move, next worldState)
}

func newModel(w Scenario, step ApplyFunc) *model {
	// Only a client that retries against a provider that forgets keys needs a key TTL, as dedupe.SameKey has.
	sameKey := w.Mode == store.Rerun && w.Provider == ForgetsKeys
	claim := rules.Claim{Mode: w.Mode, Transactional: w.Provider == Transaction, HandlerKind: w.handlerKind()}
	// A handler without steps stands for a consumer.Job, unless its effect is a transaction.
	claim.IsJob = w.isJob() && !claim.Transactional
	return &model{Scenario: w, cache: newDecisionCache(step, newRules(w.Attempts, sameKey), claim)}
}

func (m *model) initialState() worldState {
	s := worldState{}
	for i := range m.Workers {
		s.workers[i].deliveries = m.Deliveries
	}
	s.sortWorkers()
	return s
}

// A move leads from one state to the next. It is one line in the counterexample of a broken invariant.
type move struct {
	actor       int8 // a worker's index, or one of the constants below
	description string
	verb        eventKind
	result      outcome.Outcome
	clock       clockSkew
	broken      Invariant
}

// Who makes a move, if no worker does.
const (
	theTime       = -1
	theNetwork    = -2
	theProvider   = -3
	theReconciler = -4
	theOperator   = -5
	theStore      = -6
)

// emitSuccessorStates generates all successors of a state.
func (m *model) emitSuccessorStates(s *worldState) {
	for i := range s.workers {
		if i > 0 && s.workers[i] == s.workers[i-1] {
			continue // An equal worker has made the same moves.
		}
		m.workerMoves(s, i)
		m.deliverLateCalls(s, i)
	}
	m.exploreTimeJumps(s)
	for i := range s.reconcilers {
		if i > 0 && s.reconcilers[i] == s.reconcilers[i-1] {
			continue
		}
		m.reconcilerMoves(s, i)
	}
	m.operatorMoves(s)
}

// applyDecision applies Apply's decision to the current record.
func (m *model) applyDecision(s *worldState, v eventKind, i int, c clockSkew) ruleDecision {
	var by workerState
	if i != noWorker {
		by = s.workers[i]
	}
	if v == renew && !m.Payout {
		by.workerStepReport = workerStepReport{} // Saving a step's outcome would add many states. Payouts cover it.
	}
	a := m.cache.decideWithStepProgress(by.workerStepReport, s.record, v, by.isOwner, c)
	if a.write {
		if v == complete && m.Provider == Transaction { // The effect commits with this write, as step 0 (reserve).
			s.bank[reserve].executeUnlessVoid(Transaction, 0)
		}
		m.setRecord(s, a.next, a.owner, i)
	}
	return a
}

func (m *model) setRecord(s *worldState, record uint16, owner ownerAfterWrite, i int) {
	s.record = record
	// If the record is at the end of its retention period, that stays so unless this write postpones or clears its
	// expiry.
	s.windowJustEnded = s.windowJustEnded && m.recordOf(s).expires <= relativeTime(2*maxClockSkew)
	s.bumpRevision()
	switch owner {
	case ownedByCaller:
		s.setOwner(i)
	case ownedByNobody:
		s.setOwner(noWorker)
	case unchanged:
	}
}

// possibleSkews returns the clocks that a caller may have: correct (noSkew), ahead by the tolerated margin (fast), or
// ahead by far more (farOff).
func (m *model) possibleSkews(s *worldState) []clockSkew {
	switch {
	case m.Clock > s.faultsUsed.clocks:
		return allClocks[:]
	case m.FastOnes:
		return allClocks[:farOff]
	}
	return allClocks[:fast]
}

var allClocks = [...]clockSkew{noSkew, fast, farOff} //nolint:gochecknoglobals // a table

func (m *model) recordOf(s *worldState) *abstractRecord { return &m.cache.shapes[s.record] }

// A SearchResult is what a search found.
type SearchResult struct {
	States int               // how many were explored
	Depth  int               // the moves that lead to the last of them
	Broken map[Invariant]int // the fewest moves that break each invariant
}

// ApplyProductionRules is the function that is checked.
func ApplyProductionRules(r rules.Rules, rec store.Record, ev rules.Event, now time.Time) rules.Decision {
	return r.Apply(&rec, ev, now)
}

// Search explores all states, breadth first. step decides each write: [ApplyProductionRules], or a faulty variant.
// If until is not 0, it stops once all those invariants are broken.
func Search(w Scenario, step ApplyFunc, until Invariant) SearchResult {
	m := newModel(w, step)
	r := SearchResult{Broken: make(map[Invariant]int)}
	seen := newVisitedStateSet()
	start := m.initialState()
	seen.add(start.hash())
	level, next := []worldState{start}, []worldState(nil)
	m.emit = func(d move, s worldState) {
		s.sortWorkers()
		if !seen.shouldExplore(&s) {
			r.recordViolation(d.broken)
			return
		}
		r.recordViolation(d.broken | m.violations(&s))
		next = append(next, s)
		r.States++
	}
	for ; len(level) > 0 && (w.Steps == 0 || r.Depth < w.Steps); r.Depth++ {
		for i := range level {
			m.emitSuccessorStates(&level[i])
			if until != 0 && r.AllViolations()&until == until {
				return r
			}
		}
		level, next = next, level[:0]
	}
	return r
}

func (r SearchResult) recordViolation(p Invariant) {
	for one := Invariant(1); p != 0 && one < invariantCount; one <<= 1 {
		if _, known := r.Broken[one]; p&one != 0 && !known {
			r.Broken[one] = r.Depth + 1
		}
	}
}

// AllViolations returns the union of the broken invariants.
func (r SearchResult) AllViolations() (p Invariant) {
	for one := range r.Broken {
		p |= one
	}
	return p
}

// shouldExplore reports whether the search must go on from a sorted state.
//
// It need not if it has seen the same state with one more fault or delivery to spare. Everything that can follow this
// state can follow that one too. TestSkippedStatesHideNothing checks this.
func (s *visitedStateSet) shouldExplore(next *worldState) bool {
	rest := next.hashWithoutFaultCounts()
	if !s.add(next.faultsUsed.hash(rest)) {
		return false
	}
	b := next.faultsUsed
	for _, spent := range [...]*uint8{
		&b.crashes, &b.calls, &b.requests, &b.errors, &b.reconciliations, &b.operatorActions, &b.windows, &b.clocks,
	} {
		if *spent == 0 {
			continue
		}
		*spent--
		if s.has(b.hash(rest)) {
			return false
		}
		*spent++
	}
	for i := range next.workers {
		richer := *next
		richer.workers[i].deliveries++
		if richer.sortWorkers(); s.has(richer.hash()) {
			return false
		}
	}
	return true
}

// A visitedStateSet holds the hashes of states, by open addressing. The value 0 marks a free slot, so no hash may be 0.
type visitedStateSet struct {
	slots []uint64
	n     int
}

func newVisitedStateSet() *visitedStateSet { return &visitedStateSet{slots: make([]uint64, 1<<12)} }

// add reports whether h is new.
func (s *visitedStateSet) add(h uint64) bool {
	if s.n*4 > len(s.slots)*3 {
		old := s.slots
		s.slots = make([]uint64, 2*len(old))
		s.n = 0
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

func (s *visitedStateSet) has(h uint64) bool { return s.slots[s.slot(h)] == h }

// slot returns the place where h is, or where it belongs.
func (s *visitedStateSet) slot(h uint64) uint64 {
	last := uint64(len(s.slots)) - 1
	at := h & last
	for s.slots[at] != h && s.slots[at] != 0 {
		at = (at + 1) & last
	}
	return at
}
