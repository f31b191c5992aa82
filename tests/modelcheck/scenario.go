package modelcheck

import (
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// This file implements the model checker's search. It tries every interleaving of workers, reconcilers, an operator and
// faults on one idempotency key, and checks invariants such as "at most one payment". The real state machine,
// rules.Rules.Apply, decides each write. A step of a handler is one recorded provider call.

// A ProviderKind describes how the provider treats the idempotency key of a request.
type ProviderKind uint8

// The kinds of providers.
const (
	IgnoresKeys ProviderKind = iota + 1 // executes every request
	HonorsKeys                          // executes only one request per key
	ForgetsKeys                         // forgets a key after 12 hours; clients in mode Rerun use that TTL
	VoidsKeys                           // can be told to reject a key permanently
	Transaction                         // the effect is a write that commits atomically with the completion
)

// A MaxWorkerPause limits how long a worker may pause between its last lease check and its effect.
type MaxWorkerPause uint8

// The pause limits, from strictest to most lenient.
const (
	PauseWithinLease MaxWorkerPause = iota // the effect happens while the lease is valid, or not at all
	ShortPause                             // the effect may follow lease expiry, but precedes any lookup
	AnyPause
)

// A Scenario defines the bounds of a search: a recovery mode (whether a handler runs again after a crash), a provider,
// and the maximum number of faults of each kind.
type Scenario struct {
	Mode       store.RecoveryMode
	Provider   ProviderKind
	Pause      MaxWorkerPause
	FastClocks bool // clocks may be ahead by maxClockSkew, the most that the rules tolerate
	Payout     bool // the handler has two steps, and a third that compensates for a decline
	OneStep    bool // the handler has one explicit step, which is recorded separately from the claim
	Call       bool // the handler is a consumer.Call, even where a job without steps would be safe

	Workers     uint8 // at most three
	Deliveries  uint8 // deliveries per worker
	Attempts    int   // the client's MaxAttempts
	Reconcilers uint8 // number of concurrent reconcilers: one or two

	// These fields limit how many times each event may occur in one history.
	Crashes         uint8 // A worker dies.
	LostCalls       uint8 // A write to the store gets no response.
	BadRequests     uint8 // A request to the provider times out.
	Errors          uint8 // A handler fails, or the provider rejects its request.
	OperatorActions uint8 // An operator resolves or overrides the record.
	Windows         uint8 // The record's retention period (window) elapses.
	Clock           uint8 // A caller's clock is off by far more than maxClockSkew.
	Reconciliations uint8 // A reconciler locks the record.

	Steps int // maximum number of moves in one history; 0 means search until no new states are found
}

// A model generates the moves of one scenario and passes each move and its resulting state to emit.
type model struct {
	Scenario

	cache *decisionCache
	emit  func(mv move, next worldState)
}

func newModel(w Scenario, step ApplyFunc) *model {
	// A key TTL, as set by dedupe.SameKey, is needed only if the client retries against a provider that forgets keys.
	sameKey := w.Mode == store.Rerun && w.Provider == ForgetsKeys
	claim := rules.Claim{Mode: w.Mode, Transactional: w.Provider == Transaction, HandlerKind: w.handlerKind()}
	// A handler without steps represents a consumer.Job, unless its effect is a transaction.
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

// A move is a transition from one state to the next. It appears as one line in a counterexample.
type move struct {
	actor       int8 // a worker's index, or one of the constants below
	description string
	verb        eventKind
	result      outcome.Outcome
	clock       clockSkew
	broken      Invariant
}

// The actors other than workers.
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
			continue // An identical worker's moves have already been explored.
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

// applyDecision runs event v through the rules on behalf of worker i (or noWorker) and applies any resulting write to
// s.
func (m *model) applyDecision(s *worldState, v eventKind, i int, c clockSkew) ruleDecision {
	var by workerState
	if i != noWorker {
		by = s.workers[i]
	}
	if v == renew && !m.Payout {
		by.workerStepReport = workerStepReport{} // Only payouts save step outcomes on renewal, to limit the search.
	}
	rd := m.cache.decideWithStepProgress(by.workerStepReport, s.record, v, by.isOwner, c)
	if rd.write {
		if v == complete && m.Provider == Transaction { // The effect commits with this write, as step 0 (reserve).
			s.bank[reserve].executeUnlessVoid(Transaction, 0)
		}
		m.setRecord(s, rd.next, rd.owner, i)
	}
	return rd
}

func (m *model) setRecord(s *worldState, record uint16, owner ownerAfterWrite, i int) {
	s.record = record
	// windowJustEnded stays set unless this write postpones or clears the record's expiry.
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
	case m.FastClocks:
		return allClocks[:farOff]
	}
	return allClocks[:fast]
}

var allClocks = [...]clockSkew{noSkew, fast, farOff} //nolint:gochecknoglobals // read-only lookup table

func (m *model) recordOf(s *worldState) *abstractRecord { return &m.cache.shapes[s.record] }

// A SearchResult summarizes a search.
type SearchResult struct {
	States int               // number of states explored
	Depth  int               // number of moves needed to reach the deepest state
	Broken map[Invariant]int // length of the shortest counterexample for each violated invariant
}

// ApplyProductionRules is the [ApplyFunc] that calls the real, unmodified rules.
func ApplyProductionRules(r rules.Rules, rec store.Record, ev rules.Event, now time.Time) rules.Decision {
	return r.Apply(&rec, ev, now)
}

// Search explores all states, breadth first. step decides each write: [ApplyProductionRules], or a faulty variant.
// If until is nonzero, the search stops as soon as it has found a violation of every invariant in until.
func Search(w Scenario, step ApplyFunc, until Invariant) SearchResult {
	m := newModel(w, step)
	r := SearchResult{Broken: make(map[Invariant]int)}
	seen := newVisitedStateSet()
	start := m.initialState()
	seen.add(start.hash())
	level, next := []worldState{start}, []worldState(nil)
	m.emit = func(mv move, s worldState) {
		s.sortWorkers()
		if !seen.shouldExplore(&s) {
			r.recordViolation(mv.broken)
			return
		}
		r.recordViolation(mv.broken | m.violations(&s))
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

func (r SearchResult) recordViolation(inv Invariant) {
	for one := Invariant(1); inv != 0 && one < invariantCount; one <<= 1 {
		if _, known := r.Broken[one]; inv&one != 0 && !known {
			r.Broken[one] = r.Depth + 1
		}
	}
}

// AllViolations returns the union of the broken invariants.
func (r SearchResult) AllViolations() (inv Invariant) {
	for one := range r.Broken {
		inv |= one
	}
	return inv
}

// shouldExplore marks next as visited and reports whether its successors need exploring. Its workers must be sorted.
//
// A state is skipped if the search has already seen an otherwise identical one with one more fault or delivery left in
// its budget. Exploring the earlier state covers every history that the new one could lead to.
// TestPruningMissesNoStates checks this.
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

// A visitedStateSet is an open-addressing set of state hashes. Zero marks a free slot, so no hash may be zero.
type visitedStateSet struct {
	slots []uint64
	n     int
}

func newVisitedStateSet() *visitedStateSet { return &visitedStateSet{slots: make([]uint64, 1<<12)} }

// add inserts h and reports whether it was new.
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

// slot returns the index of h, or of the free slot where h would be inserted.
func (s *visitedStateSet) slot(h uint64) uint64 {
	last := uint64(len(s.slots)) - 1
	at := h & last
	for s.slots[at] != h && s.slots[at] != 0 {
		at = (at + 1) & last
	}
	return at
}
