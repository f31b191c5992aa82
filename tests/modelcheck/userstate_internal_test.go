package modelcheck

import (
	"fmt"
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// A StateFunc derives the state that users see: rules.StateOf, or a faulty variant.
type StateFunc func(*store.Record, time.Time) rules.State

// A stateChecker compares the states that users see with what the provider has done, and with what the rules do next.
type stateChecker struct {
	*model

	stateOf StateFunc
	seen    map[rules.State]bool
}

// CheckStates visits every reachable record and adds its user-visible state to seen. It returns a description of the
// first violated guarantee, or "" if there is none.
func CheckStates(w Scenario, stateOf StateFunc, seen map[rules.State]bool) (broken string) {
	c := stateChecker{newModel(w, ApplyProductionRules), stateOf, seen}
	type situation struct {
		record         uint16
		paid, unproven bool
	}
	visited, checked := newVisitedStateSet(), map[situation]bool{}
	pending := []worldState{c.initialState()}
	c.emit = func(_ move, s worldState) {
		if s.sortWorkers(); visited.shouldExplore(&s) {
			pending = append(pending, s)
		}
	}
	for len(pending) > 0 && broken == "" {
		s := pending[0]
		pending = pending[1:]
		at := situation{record: s.record}
		for step := range renamed {
			at.paid = at.paid || s.bank[step].effects > 0
			at.unproven = at.unproven || c.hasUnrecordedEffect(&s, step)
		}
		if !checked[at] && c.hasLiveRecord(&s) && !s.windowJustEnded {
			checked[at] = true
			broken = c.checkRecord(c.recordOf(&s).toStoreRecord(mine), at.paid, at.unproven)
		}
		c.emitSuccessorStates(&s)
	}
	return broken
}

// checkRecord checks rec at the current time and, if it is in progress, just before and just after its lease expires.
func (c stateChecker) checkRecord(rec store.Record, paid, unproven bool) string {
	times := []time.Time{fixedNow()}
	if end := rec.Lease.LockedUntil; rec.State == store.StateInProgress {
		times = append(times, end, end.Add(time.Millisecond))
	}
	for _, now := range times {
		state := c.stateOf(&rec, now)
		c.seen[state] = true
		if promise := c.brokenPromise(rec, state, now, paid, unproven); promise != "" {
			return fmt.Sprintf("%s; but at %v the state is %s for %+v", promise, now, state, rec)
		}
	}
	return c.checkExhaustion(rec)
}

func (c stateChecker) brokenPromise(rec store.Record, state rules.State, now time.Time, paid, unproven bool) string {
	leased := rec.State == store.StateInProgress && !now.After(rec.Lease.LockedUntil)
	repeatable := c.Mode == store.Rerun && c.handlerKind() == store.HandlerPlain && len(rec.Steps) == 0
	// Simulate a claim by another worker, made maxClockSkew later to cancel out the allowance for clock skew.
	event, _ := c.cache.buildRuleEvent(claim, workerStepReport{}).(rules.Claim)
	event.Owner = theirs
	next := c.cache.rules.Apply(&rec, event, now.Add(maxClockSkew))
	backsOff := next.Write && next.Outcome == outcome.NotAllowed
	switch {
	case state == rules.StateFailed && paid:
		return "failed means that nothing was paid"
	case (state == rules.StateFailed) != (next.Outcome == outcome.Failed):
		return "a duplicate gets ErrFailed if and only if the state is failed"
	case unproven && !repeatable && !leased && !rec.Terminal() && state != rules.StateUnknown:
		return "an unrecorded payment without a live lease is unknown"
	case next.Outcome == outcome.Unknown && state != rules.StateUnknown:
		return "an operation that waits for a lookup or an operator is unknown"
	case state == rules.StateUnknown && repeatable && rec.State != store.StateUnknown:
		return "a repeatable job is unknown only if its handler says so"
	case state == rules.StateInProgress && (!leased || next.Outcome != outcome.InProgress):
		return "in_progress means that a lease is live"
	case state == rules.StateRetryable && next.Outcome != outcome.Claimed && next.Outcome != outcome.Exhausted &&
		!backsOff:
		return "retryable means that a claim runs it, backs off or finds its attempts used up"
	case state == rules.StateExhausted && next.Outcome != outcome.Claimed:
		return "exhausted means that a redrive runs it"
	}
	return ""
}

// checkExhaustion fails a running attempt and checks the resulting state. It supplies a message ID, because the model's
// messages have none.
func (c stateChecker) checkExhaustion(rec store.Record) string {
	failure := rules.ReleaseClaim{Owner: mine, Cause: rules.CauseNotCommitted, MessageID: "m"}
	d := c.cache.rules.Apply(&rec, failure, fixedNow())
	if rec.State != store.StateInProgress || !d.Write {
		return ""
	}
	state := c.stateOf(d.Next, fixedNow())
	if state != rules.StateUnknown && (state == rules.StateExhausted) != (d.Outcome == outcome.Exhausted) {
		return fmt.Sprintf("exhausted means that the attempts are used up; but outcome %s led to state %s",
			d.Outcome, state)
	}
	return ""
}
