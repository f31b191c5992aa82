package modelcheck

import (
	"encoding/binary"
	"slices"
)

// A state is the whole world: the record, the workers, the reconcilers and the provider.
type state struct {
	record  uint16
	workers [3]worker
	asking  [2]asker
	psp     provider
	spent   budget
	over    bool // the window has just passed, and skewed clocks may still disagree about that
}

// A place is a worker's progress through a delivery.
type place uint8

const (
	idle    place = iota
	calling       // the store: doing says what
	running       // the handler, before it begins
	acting        // the handler, after its last check: the effect may happen at any time
)

type worker struct {
	at    place
	doing verb
	left  uint8 // deliveries that it may still get
	owns  bool  // its claim's token is the record's
	wrote bool  // its call is the latest write, but it has no answer yet

	trust uint8 // ticks since it first sent its last confirmed write
	tried uint8 // ticks since its present call was first sent

	progress
	key        keyID // the downstream key in hand
	mayDecline bool  // the rules would take a refusal of this step as a decline

	late     bool // the provider may still execute a request
	lateStep stepID
	lateKey  keyID
	lateFor  uint8 // ticks that it has been on its way

	claimed  uint16 // the record that a claim in flight will write, unless another write comes first
	expected bool   // that claim expects the record as it is, and not its absence
	orphaned bool   // nobody waits for it any more
}

// A reconciler's places.
const (
	free uint8 = iota
	taken
	answered
)

type asker struct {
	at      uint8
	yes     bool   // the provider knows of an effect
	current bool   // its own write is still the last one
	step    stepID // that it asks about
	below   keyID  // it voids the keys of older generations
}

// A budget counts the faults of each kind so far.
type budget struct{ crashes, calls, requests, errors, takes, people, windows, clocks uint8 }

// sorted merges states that differ only in the order of workers, and returns the new order.
func (s *state) sorted() (order [3]uint8) {
	order = [3]uint8{0, 1, 2}
	codes := [3]uint64{s.workers[0].code(), s.workers[1].code(), s.workers[2].code()}
	swap := func(i, j int) {
		if codes[i] > codes[j] {
			codes[i], codes[j] = codes[j], codes[i]
			s.workers[i], s.workers[j] = s.workers[j], s.workers[i]
			order[i], order[j] = order[j], order[i]
		}
	}
	swap(0, 1)
	swap(1, 2)
	swap(0, 1)
	if a := &s.asking; a[0].code() > a[1].code() {
		a[0], a[1] = a[1], a[0]
	}
	return order
}

// code packs a worker into one word: it orders workers and is hashed.
func (w *worker) code() uint64 {
	c := uint64(w.claimed)<<2 | uint64(w.at)
	c = c<<5 | uint64(w.doing)
	c = c<<9 | uint64(w.left)<<6 | uint64(w.trust)<<3 | uint64(w.tried)
	c = c<<10 | uint64(w.progress.code())<<4 | uint64(w.key)<<1 | bit(w.mayDecline)
	c = c<<8 | bit(w.late)<<7 | uint64(w.lateStep)<<5 | uint64(w.lateKey)<<2 | uint64(w.lateFor)
	return c<<4 | bit(w.owns)<<3 | bit(w.wrote)<<2 | bit(w.expected)<<1 | bit(w.orphaned)
}

func (a *asker) code() uint64 {
	return uint64(a.step)<<7 | uint64(a.below)<<4 | uint64(a.at)<<2 | bit(a.yes)<<1 | bit(a.current)
}

func bit(b bool) uint64 { return uint64(one(b)) }

// one is 1 for true.
func one(b bool) uint8 {
	if b {
		return 1
	}
	return 0
}

// hash tells states apart. The chance that a search of five million states confuses two is below 1 in 10,000.
func (s *state) hash() uint64 { return s.spent.hash(s.hashWithoutBudget()) }

func (s *state) hashWithoutBudget() uint64 {
	h := uint64(0x9e3779b97f4a7c15)
	for i := range s.workers {
		h = mix(h, s.workers[i].code())
	}
	h = mix(h, uint64(s.record)<<32|s.asking[0].code()<<20|s.asking[1].code()<<8|bit(s.over))
	var accounts uint64
	for _, a := range s.psp {
		accounts = accounts<<18 | uint64(a.effects)<<16 | uint64(a.known)<<8 | uint64(a.void)
	}
	return mix(h, accounts)
}

func (b *budget) hash(rest uint64) uint64 {
	all := [...]uint8{b.crashes, b.calls, b.requests, b.errors, b.takes, b.people, b.windows, b.clocks}
	return max(mix(rest, binary.LittleEndian.Uint64(all[:])), 1)
}

func mix(h, word uint64) uint64 {
	h = (h ^ word) * 0xff51afd7ed558ccd
	h = (h ^ h>>32) * 0xc4ceb9fe1a85ec53
	return h ^ h>>29
}

// rewritten gives the record a new revision, so that writes in flight fail.
func (s *state) rewritten() {
	for i := range s.workers {
		w := &s.workers[i]
		w.wrote = false
		w.dropClaim()
	}
	s.asking[0].current, s.asking[1].current = false, false
}

func (w *worker) dropClaim() { w.claimed, w.expected, w.orphaned = 0, false, false }

// ownedBy makes worker i the owner. -1 means no live worker.
func (s *state) ownedBy(i int) {
	for j := range s.workers {
		s.workers[j].owns = i == j
	}
}

// leaves finishes a delivery or kills the process. Calls in flight stay in flight.
func (w *worker) leaves() {
	rest := worker{left: w.left, late: w.late, lateStep: w.lateStep, lateKey: w.lateKey, lateFor: w.lateFor}
	if w.claimed != 0 {
		rest.claimed, rest.expected, rest.orphaned = w.claimed, w.expected, true
	}
	*w = rest
}

func (s *state) quiet() bool {
	busy := func(w worker) bool { return w.at != idle || w.claimed != 0 || w.late }
	return !slices.ContainsFunc(s.workers[:], busy) &&
		s.asking[0].at == free && s.asking[1].at == free
}
