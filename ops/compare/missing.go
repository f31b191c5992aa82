package compare

import (
	"maps"
	"slices"
	"strings"

	"github.com/claimonce/claimonce/store"
)

// A stepMissingFromStatement is a candidate for a [Missing] discrepancy. A step from another day, or one that calls
// another provider, is not expected to have a line. Unless the caller specifies the statement's period and steps, they
// are inferred from the matching lines, so candidates cannot be evaluated until the scan ends. The fields are packed to
// save space, because a one-day statement can leave a month of records unmatched.
type stepMissingFromStatement struct {
	StartedAt, EndedAt int64  // in Unix milliseconds
	PackedFields       string // tenant, key, step name and provider ID
}

// fieldSeparator separates the parts of PackedFields. Only the last part can contain it.
const fieldSeparator = "\x00"

// addStepMissingFromStatement saves a completed step that has no line as a possible missing payment, unless it falls
// outside the statement's steps or period.
func (c *statementComparer) addStepMissingFromStatement(s *stepWithStatementLines) {
	otherStep := len(c.Steps) > 0 && !includesStep(c.Steps, s.Step)
	laterPeriod := !c.To.IsZero() && s.EndedAt.After(c.To)
	if s.Expected != tookEffect || otherStep || laterPeriod {
		return
	}
	// The step began before the statement's period, so its line may be in an earlier statement.
	if s.StartedAt.Before(c.From) {
		c.checkMissingAtPeriodStart(s)
		return
	}
	text := strings.Join([]string{s.Key.Tenant, s.Key.ID, s.Step, s.ProviderID}, fieldSeparator)
	c.unbookedSteps.add(stepMissingFromStatement{s.StartedAt.UnixMilli(), s.EndedAt.UnixMilli(), text})
}

func (c *statementComparer) reportMissingPayments() {
	from, to := c.coveredPeriod()
	for _, missing := range c.unbookedSteps.all() {
		if missing.StartedAt < from.UnixMilli() {
			continue
		}
		parts := strings.SplitN(missing.PackedFields, fieldSeparator, 4)
		key := store.Key{Tenant: parts[0], Operation: c.Operation, ID: parts[1]}
		s := stepWithStatementLines{Key: key, Step: parts[2], ProviderID: parts[3]}
		// If Steps is empty and the statement has lines for other step names (bookedSteps) but none for this one, the
		// step may call a different provider. Instead of reporting its payments as missing, add it to skippedSteps,
		// which makes the comparison inconclusive.
		expected := len(c.Steps) > 0 || len(c.bookedSteps) == 0 || c.bookedSteps[baseStepName(s.Step)]
		switch {
		case c.index.mayBeInBatch(s.ProviderID): // The index reports the lines that could be this step's.
		case !expected:
			c.skippedSteps[baseStepName(s.Step)] = true
		case missing.EndedAt >= to.UnixMilli():
			// The step may be too recent for this statement, so the lack of a line proves nothing.
			c.result.Unchecked++
		default:
			c.addDiscrepancy(Missing, &s, nil)
		}
	}
	c.result.From = from
	c.result.To = to
	c.result.Steps = c.Steps
	if len(c.Steps) == 0 {
		c.result.Steps = slices.Sorted(maps.Keys(c.bookedSteps))
	}
}
