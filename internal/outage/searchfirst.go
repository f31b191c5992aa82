package outage

import (
	"time"

	"github.com/claimonce/claimonce/internal/rules"
)

// This file keeps payments from being sent into an outage, where each would become an unknown outcome and wait out its
// MaxSearchLag.
//
// The rule: after two unknown outcomes in a row, a step calls its lookup function before it sends anything. If that
// fails too, the payment is withheld, as if the connection had been refused. The search is for the step's own payment,
// so it reaches the right bank. The rule never resends a payment and never shortens a wait.
//
// A search can fail while payments work, so one payment a minute is sent without one. If such a payment succeeds and
// the next search still fails, the lookup function says nothing about an outage. It may ask several banks, or never
// answer "not found". The rule is then suspended until the step has had no run of unknown outcomes for an hour.

// These durations are in minutes, at a [rules.Pace].
const (
	unsearchedInterval = 1
	suspension         = 60
)

// A SendPlan says what a step must do before it sends its request.
type SendPlan uint8

// The plans.
const (
	SendAtOnce   SendPlan = iota
	SendIfSearch          // Search, and withhold the payment if that fails.
	SendAnyway            // Search, but send even if that fails. The result shows whether the search has recovered too.
)

// searchFirst is a [BurstCounter]'s state for the rule.
type searchFirst struct {
	unsearchedAt time.Time // when the rule started, or last let a payment go without a search
	withheld     bool      // the last search failed
	suspendedAt  time.Time
}

// minRun is how many unknown outcomes in a row start the rule. A single one is routine, and if the lookup function is
// slow or never answers "not found", it would withhold a minute of healthy payments.
const minRun = 2

func (c *BurstCounter) isFailing() bool { return c.failedPayments >= minRun }

func (c *BurstCounter) isSuspended(now time.Time, p rules.Pace) bool {
	return now.Sub(c.suspendedAt) < p.Minutes(suspension)
}

// PlanSend returns the plan for the step's next call. Unless it is SendAtOnce, report the search with
// [BurstCounter.Searched].
func (c *BurstCounter) PlanSend(now time.Time, p rules.Pace) SendPlan {
	switch {
	case !c.isFailing() && c.withheld:
		c.withheld = false
		return SendAnyway
	case !c.isFailing(), c.isSuspended(now, p):
		return SendAtOnce
	case now.Sub(c.unsearchedAt) >= p.Minutes(unsearchedInterval):
		c.unsearchedAt = now
		return SendAtOnce
	}
	return SendIfSearch
}

// Searched counts the search that plan asked for, and reports whether the payment must be withheld.
func (c *BurstCounter) Searched(plan SendPlan, failed bool, now time.Time, p rules.Pace) (withhold bool) {
	if plan == SendAnyway && failed {
		c.suspendedAt = now
	}
	c.withheld = plan == SendIfSearch && failed
	if c.withheld { // The call would have failed. Without this count, a short outage would start no hold and no alert.
		c.countFailure(now, p)
	}
	return c.withheld
}

// extendRun counts another payment with an unknown outcome.
func (c *BurstCounter) extendRun(now time.Time) {
	c.failedPayments++
	if c.failedPayments == minRun {
		c.unsearchedAt = now
	}
}

// endRun counts a call whose outcome is known.
func (c *BurstCounter) endRun(now time.Time, p rules.Pace) {
	if c.isFailing() && c.isSuspended(now, p) {
		c.suspendedAt = now
	}
	c.failedPayments = 0
}

// PlanSend returns the plan for a step's next call. Unless it is SendAtOnce, report the search with [Watch.Searched].
func (w Watch) PlanSend(step string) SendPlan {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.counters.Of(step).PlanSend(w.host.Now(), w.host.Pace())
}

// Searched counts the search that plan asked for, and reports whether the payment must be withheld.
func (w Watch) Searched(step string, plan SendPlan, failed bool) (withhold bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.counters.Of(step).Searched(plan, failed, w.host.Now(), w.host.Pace())
}
