package compare

import (
	"maps"
	"slices"
	"strings"

	"github.com/claimonce/claimonce/store"
)

// This file is the part of Run that finds missing payments: a record says that a step took effect, but the provider's
// statement has no line for it.

// A stepMissingFromStatement is a candidate for a [Missing] discrepancy. A step from another day, or one that calls
// another provider, rightly has no line. Unless the caller has named the statement's period and steps, they are
// inferred from the lines that match, so candidates must wait for the end of the table scan. Their fields are packed to
// save space, because a day's statement can leave a month of records unmatched.
type stepMissingFromStatement struct {
	StartedAt, EndedAt int64  // in Unix milliseconds
	PackedFields       string // tenant, key, step and id
}

// fieldSeparator separates the parts of PackedFields. Only the last part can contain it.
const fieldSeparator = "\x00"

// addStepMissingFromStatement keeps a step without a line, unless the statement's own settings say that it needs none.
func (c *statementComparer) addStepMissingFromStatement(e *stepWithStatementLines) {
	otherStep := len(c.Steps) > 0 && !includesStep(c.Steps, e.step)
	laterPeriod := !c.To.IsZero() && e.endedAt.After(c.To)
	if e.expected != tookEffect || otherStep || laterPeriod {
		return
	}
	// The step began before the statement's period, so its line may be in an earlier statement.
	if e.startedAt.Before(c.From) {
		c.checkMissingAtPeriodStart(e)
		return
	}
	text := strings.Join([]string{e.key.Tenant, e.key.ID, e.step, e.providerID}, fieldSeparator)
	c.unbookedSteps.add(stepMissingFromStatement{e.startedAt.UnixMilli(), e.endedAt.UnixMilli(), text})
}

func (c *statementComparer) reportMissingPayments() {
	from, to := c.coveredPeriod()
	for _, u := range c.unbookedSteps.all() {
		if u.StartedAt < from.UnixMilli() {
			continue
		}
		parts := strings.SplitN(u.PackedFields, fieldSeparator, 4)
		key := store.Key{Tenant: parts[0], Operation: c.Operation, ID: parts[1]}
		e := stepWithStatementLines{key: key, step: parts[2], providerID: parts[3]}
		// If the caller named no Steps, and other step names have lines (bookedSteps) but this one has none, it may
		// call another provider. skippedSteps then makes the comparison inconclusive, and its payments are not called
		// missing.
		expected := len(c.Steps) > 0 || len(c.bookedSteps) == 0 || c.bookedSteps[baseStepName(e.step)]
		switch {
		case !expected:
			c.skippedSteps[baseStepName(e.step)] = true
		case u.EndedAt >= to.UnixMilli():
			// The step may be too recent for this statement, so the lack of a line proves nothing.
			c.result.Unchecked++
		default:
			c.addDiscrepancy(Missing, &e, nil)
		}
	}
	c.result.From = from
	c.result.To = to
	c.result.Steps = c.Steps
	if len(c.Steps) == 0 {
		c.result.Steps = slices.Sorted(maps.Keys(c.bookedSteps))
	}
}
