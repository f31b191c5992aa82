package modelcheck

import (
	"encoding/binary"
	"slices"
)

// A worldState is one node of the model checker's search: the record of one idempotency key, the workers, the
// reconcilers and the provider. A move is a transition to the next state. The search visits millions of states, so it
// remembers only their hashes.
//
// Invariants:
//   - A state is a plain value. A move changes a copy, so the other moves still see the original.
//   - The search sorts the workers before it stores a state, so a worker's index is not stable across moves.
//   - At most one worker owns the record.
//   - The hash covers every field. Omitting one would merge distinct states and could hide bugs.
type worldState struct {
	record          uint16 // an index into decisionCache.shapes
	workers         [3]workerState
	reconcilers     [2]reconcilerState
	bank            providerModel
	faultsUsed      faultCounts
	windowJustEnded bool // the record has just expired, and skewed clocks may still disagree about that
}

// A deliveryStage is a worker's progress through a delivery.
type deliveryStage uint8

const (
	idle    deliveryStage = iota
	calling               // waiting for the store call identified by pendingEvent
	running               // in the handler, about to start a step (a recorded provider call)
	acting                // past the last lease check, so the effect may happen at any time
)

// A workerState is the state of one worker process. A delayed provider request or an in-flight claim can outlive the
// delivery that sent it; see [workerState.endDelivery].
type workerState struct {
	stage               deliveryStage
	pendingEvent        eventKind
	deliveries          uint8 // number of deliveries remaining
	isOwner             bool  // the record holds this worker's claim token
	hasUnconfirmedWrite bool  // the worker made the latest write but has not received the response

	confirmedWriteAge uint8 // age of the last confirmed write in ticks (half leases), from when it was first sent
	callAge           uint8 // ticks since the current call was first sent

	// The worker's current step and its outcome, both of which are included in the worker's writes.
	workerStepReport
	key         downstreamKeyID // the idempotency key sent to the provider
	mayDecline  bool            // payouts only: no earlier request can have paid, so a decline is final
	stepStarted bool            // the claim recorded the step as started, but the handler has not reached it yet

	late           bool // the provider may still execute a request that timed out
	lateStep       stepID
	lateKey        downstreamKeyID
	lateRequestAge uint8 // how many ticks the delayed request has been in flight

	pendingClaimRecord uint16 // the record that a claim in flight will write, unless another write comes first
	claimExpectsRecord bool   // the in-flight claim expects the current record rather than no record
	orphaned           bool   // the worker is no longer waiting for the in-flight claim
}

// A reconciler's phases.
const (
	free uint8 = iota
	taken
	lookedUp
)

// A reconcilerState tracks a reconciler as it locks the record, queries the provider and writes the resolution. Other
// moves can be interleaved between these phases.
type reconcilerState struct {
	stage        uint8
	found        bool            // the lookup found an effect
	current      bool            // the record has not changed since the reconciler locked it
	step         stepID          // the step being looked up
	voidKeyLimit downstreamKeyID // the reconciler voids all keys older than this one
}

// faultCounts tracks how many faults of each kind have been injected so far.
type faultCounts struct{ crashes, calls, requests, errors, reconciliations, operatorActions, windows, clocks uint8 }

// sortWorkers puts the workers and reconcilers in canonical order, so that states that differ only in their order are
// equal. It returns each worker's previous index.
func (s *worldState) sortWorkers() (order [3]uint8) {
	order = [3]uint8{0, 1, 2}
	codes := [3]uint64{s.workers[0].packBits(), s.workers[1].packBits(), s.workers[2].packBits()}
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
	if a := &s.reconcilers; a[0].packBits() > a[1].packBits() {
		a[0], a[1] = a[1], a[0]
	}
	return order
}

// packBits packs the worker's state into one word for sorting and hashing.
func (w *workerState) packBits() uint64 {
	c := uint64(w.pendingClaimRecord)<<2 | uint64(w.stage)
	c = c<<5 | uint64(w.pendingEvent)
	c = c<<9 | uint64(w.deliveries)<<6 | uint64(w.confirmedWriteAge)<<3 | uint64(w.callAge)
	c = c<<10 | uint64(w.workerStepReport.packBits())<<4 | uint64(w.key)<<1 | boolToUint64(w.mayDecline)
	c = c<<8 | boolToUint64(w.late)<<7 | uint64(w.lateStep)<<5 | uint64(w.lateKey)<<2 | uint64(w.lateRequestAge)
	return c<<5 | boolToUint64(w.stepStarted)<<4 | boolToUint64(w.isOwner)<<3 | boolToUint64(w.hasUnconfirmedWrite)<<2 |
		boolToUint64(w.claimExpectsRecord)<<1 | boolToUint64(w.orphaned)
}

func (r *reconcilerState) packBits() uint64 {
	return uint64(r.step)<<7 | uint64(r.voidKeyLimit)<<4 | uint64(r.stage)<<2 |
		boolToUint64(r.found)<<1 | boolToUint64(r.current)
}

func boolToUint64(b bool) uint64 { return uint64(boolToInt(b)) }

func boolToInt(b bool) uint8 {
	if b {
		return 1
	}
	return 0
}

// hash returns a hash that identifies the state. In a search of five million states, the chance of a collision is below
// 1 in 10,000.
func (s *worldState) hash() uint64 { return s.faultsUsed.hash(s.hashWithoutFaultCounts()) }

func (s *worldState) hashWithoutFaultCounts() uint64 {
	h := uint64(0x9e3779b97f4a7c15)
	for i := range s.workers {
		h = mixHash(h, s.workers[i].packBits())
	}
	h = mixHash(
		h, uint64(s.record)<<32|s.reconcilers[0].packBits()<<20|s.reconcilers[1].packBits()<<8|
			boolToUint64(s.windowJustEnded),
	)
	var accounts uint64
	for _, a := range s.bank {
		accounts = accounts<<18 | uint64(a.effects)<<16 | uint64(a.knownKeys)<<8 | uint64(a.voidedKeys)
	}
	return mixHash(h, accounts)
}

func (c *faultCounts) hash(rest uint64) uint64 {
	all := [...]uint8{
		c.crashes, c.calls, c.requests, c.errors, c.reconciliations, c.operatorActions, c.windows, c.clocks,
	}
	return max(mixHash(rest, binary.LittleEndian.Uint64(all[:])), 1)
}

func mixHash(h, word uint64) uint64 {
	h = (h ^ word) * 0xff51afd7ed558ccd
	h = (h ^ h>>32) * 0xc4ceb9fe1a85ec53
	return h ^ h>>29
}

// bumpRevision gives the record a new revision, so that writes in flight fail.
func (s *worldState) bumpRevision() {
	for i := range s.workers {
		w := &s.workers[i]
		w.hasUnconfirmedWrite = false
		w.dropClaim()
	}
	s.reconcilers[0].current = false
	s.reconcilers[1].current = false
}

func (w *workerState) dropClaim() {
	w.pendingClaimRecord = 0
	w.claimExpectsRecord = false
	w.orphaned = false
}

// noWorker stands in for a worker's index when the caller or the owner is not a worker.
const noWorker = -1

// setOwner makes worker i the owner.
func (s *worldState) setOwner(i int) {
	for j := range s.workers {
		s.workers[j].isOwner = i == j
	}
}

// endDelivery resets the worker after a delivery finishes or the process crashes. In-flight calls may still arrive.
func (w *workerState) endDelivery() {
	rest := workerState{
		deliveries: w.deliveries, late: w.late, lateStep: w.lateStep, lateKey: w.lateKey,
		lateRequestAge: w.lateRequestAge,
	}
	if w.pendingClaimRecord != 0 {
		rest.pendingClaimRecord = w.pendingClaimRecord
		rest.claimExpectsRecord = w.claimExpectsRecord
		rest.orphaned = true
	}
	*w = rest
}

// isIdle reports whether all workers and reconcilers are idle and no call is in flight.
func (s *worldState) isIdle() bool {
	busy := func(w workerState) bool { return w.stage != idle || w.pendingClaimRecord != 0 || w.late }
	return !slices.ContainsFunc(s.workers[:], busy) &&
		s.reconcilers[0].stage == free && s.reconcilers[1].stage == free
}
