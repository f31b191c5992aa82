package modelcheck

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// Compare applies the same random events to a full record and to its abstract form. It returns a description of the
// first difference, or "" if there is none. The model is valid only if no rule reads a field that the abstraction
// omits.
func Compare(seed uint64, steps int) string {
	r := rand.New(rand.NewPCG(seed, 1))
	modes := [...]store.RecoveryMode{store.Rerun, store.RerunUnlessStarted, store.NoRerun}
	mode := modes[r.IntN(len(modes))]
	handlers := [...]store.HandlerKind{store.HandlerPlain, store.HandlerSteps, store.HandlerCall}
	c := rules.Claim{Mode: mode, HandlerKind: handlers[r.IntN(len(handlers))]}
	c.Transactional = mode == store.Rerun && r.IntN(2) == 0
	c.IsJob = c.HandlerKind == store.HandlerPlain && r.IntN(2) == 0
	b := newDecisionCache(ApplyProductionRules, newRules(1+r.IntN(3), r.IntN(2) == 0), c)
	whole, id := store.Record{Key: operationKey()}, uint16(absent)
	owned := true // whether the record has an owner that can still report an outcome
	for n := range steps {
		before := b.shapes[id]
		var did string
		if r.IntN(3) == 0 {
			jump := timeJump(r.IntN(int(aWindow)))
			// The model advances through the window in a single jump, so one-day jumps must not add up to a full
			// window.
			x := relativeTimeOf(whole.ExpiresAt)
			if before.canExpire() && x != unset && x > relativeTime(day) &&
				(r.IntN(2) == 0 || x <= 2*relativeTime(day)) {
				jump = aWindow
				whole = earlier(whole, time.Duration(x)-maxClockSkew)
			} else {
				whole = earlier(whole, jump.length())
			}
			id, did = b.recordAfterTimeJump(id, jump), jump.length().String()
		} else {
			v, s := eventKind(1+r.IntN(int(verbs)-1)), clockSkew(r.IntN(int(farOff)))
			if v == endOfOwnerVerbs {
				continue
			}
			owns := owned && r.IntN(2) == 0
			report := anyProgress(r)
			d := b.rules.Apply(new(asOwnedBy(whole, owns)), b.buildRuleEvent(v, report), fixedNow().Add(s.duration()))
			rd := b.decideWithStepProgress(report, id, v, owns, s)
			did = fmt.Sprintf("%v (owner: %v, %v ahead)", v, owns, s.duration())
			if rd.outcome != d.Outcome || rd.write != d.Write {
				return fmt.Sprintf("step %d, %s on %v: got %v for the abstract record but %v for the full record",
					n, did, before, rd.outcome, d.Outcome)
			}
			if d.Write {
				whole, id = *d.Next, rd.next
				whole.Retry.Restarts = 0 // See the assumptions in the package comment.
				// After an operator's override, the record has no owner until the next claim.
				owned = whole.Lease.Owner == mine || owned && whole.Lease.Owner != nobody
			}
		}
		if want := b.shapes[b.internRecord(abstractRecordOf(whole))]; want.observable() != b.shapes[id].observable() {
			return fmt.Sprintf("step %d, %s on %+v:\nabstract record: %+v\nfull record:     %+v",
				n, did, fields(before), fields(b.shapes[id]), fields(want))
		}
	}
	return ""
}

func anyProgress(r *rand.Rand) workerStepReport {
	if r.IntN(2) == 0 {
		return workerStepReport{}
	}
	step := stepID(r.IntN(stepCount))
	return workerStepReport{
		step: step, stepResult: stepOutcome(r.IntN(int(stepOutcomeCount))),
		previousStepUnsaved: step > reserve && r.IntN(2) == 0,
	}
}

func asOwnedBy(rec store.Record, owns bool) store.Record {
	if rec.State == store.StateAbsent {
		return rec
	}
	rec.Revision = current
	rec.Lease.Owner = theirs
	if owns {
		rec.Lease.Owner = mine
	}
	rec.Reconcile.Owner = strings.Replace(rec.Reconcile.Owner, mine, theirs, 1)
	return rec
}

// earlier moves all of a record's timestamps back by d, which is equivalent to advancing the clock.
func earlier(rec store.Record, d time.Duration) store.Record {
	rec = rec.Clone()
	for i := range rec.Steps {
		rec.Steps[i].StartedAt = rec.Steps[i].StartedAt.Add(-d)
	}
	for _, t := range []*time.Time{
		&rec.Lease.LockedUntil, &rec.Lease.HeartbeatAt, &rec.Reconcile.Until, &rec.Attention.At,
		&rec.Retry.FirstAttemptAt, &rec.Retry.UnavailableSince, &rec.Downstream.KeyExpiresAt,
		&rec.CreatedAt, &rec.Lease.ClaimedAt, &rec.ExpiresAt,
	} {
		if !t.IsZero() {
			*t = t.Add(-d)
		}
	}
	rec.Lease.Fence -= d.Milliseconds()
	return rec
}

// fields is an abstractRecord without the String method, so that %+v prints every field.
type fields abstractRecord

// observable clears the lease timestamps in states where they would matter only if the owner later reported an unknown
// outcome.
func (r abstractRecord) observable() abstractRecord {
	if r.state != store.StateInProgress && r.state != store.StateUnknown {
		r.lockedUntil, r.ownerWrote = unset, unset
	}
	return r
}

// CountStates counts the distinct states that a search explores, ignoring how many faults and deliveries each has left.
// If skip is set, the search prunes redundant states.
func CountStates(w Scenario, skip bool) int {
	m := newModel(w, ApplyProductionRules)
	seen, situations := newVisitedStateSet(), newVisitedStateSet()
	pending := []worldState{m.initialState()}
	m.emit = func(_ move, s worldState) {
		if s.sortWorkers(); skip && !seen.shouldExplore(&s) || !skip && !seen.add(s.hash()) {
			return
		}
		pending = append(pending, s)
		s.faultsUsed, s.workers[0].deliveries, s.workers[1].deliveries, s.workers[2].deliveries = faultCounts{}, 0, 0, 0
		s.sortWorkers()
		situations.add(s.hash())
	}
	for len(pending) > 0 {
		s := pending[0]
		pending = pending[1:]
		m.emitSuccessorStates(&s)
	}
	return situations.n
}
