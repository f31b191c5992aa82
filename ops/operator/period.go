package operator

import (
	"fmt"
	"slices"
	"time"

	"github.com/claimonce/claimonce/internal/retry"
)

// oneDay is the time between two comparisons.
const oneDay = 24 * time.Hour

// surePeriod returns the period whose requests must all be in the statement, by the workers' clocks.
func (c *comparer) surePeriod() (from, to time.Time) {
	from, to = c.From, c.To
	if from.IsZero() && !c.firstEnd.IsZero() {
		from = c.firstEnd.Add(c.MaxLatency) // The first line may be the late booking of an earlier period's request.
	}
	if to.IsZero() {
		to = c.lastBegin
	}
	if from.IsZero() || to.IsZero() {
		return time.Time{}, time.Time{}
	}
	if to.After(c.now) {
		to = c.now
	}
	from = from.Add(c.skew)
	to = to.Add(-c.MaxLatency - c.skew)
	if !from.Before(to) {
		return time.Time{}, time.Time{}
	}
	return from, to
}

// periodGaps leaves a recent step to tomorrow's run only if that run's period will still reach back to it.
func (c *comparer) periodGaps() []string {
	checked := c.found.To.Sub(c.found.From)
	switch {
	case c.From.IsZero() || c.To.IsZero():
		return []string{"a payment may be missing; say from when and to when the statement is complete"}
	case c.To.After(c.now.Add(c.skew)):
		return []string{"the period has not ended, so no statement covers it; end it before the statement was made"}
	case checked == 0, checked < oneDay && c.found.Unchecked > 0:
		return []string{fmt.Sprintf("the period is too short to find each missing payment; "+
			"compare more than one past day plus the max latency of %v", c.MaxLatency)}
	case !c.inTime && c.found.Records > c.found.Imported:
		return []string{"the period ends before the oldest record; check its dates"}
	case c.found.Unchecked > 0 && len(c.booked) == 0:
		return []string{fmt.Sprintf("nothing was checked, because no step has a line and all are recent; "+
			"compare again with a statement that ends more than %v later", c.MaxLatency)}
	}
	return nil
}

// edges collects the payments whose steps reach back before the period. An earlier statement may have paid them too.
type edges struct {
	unsure  []string  // the places of payments that may be second ones
	unseen  []string  // the records whose completed step has no line, and fits into no night's period
	old     []string  // the places of recorded payments that belong into an earlier statement
	current bool      // Some payment belongs into this period.
	from    time.Time // A statement from then on has all attempts of the unsure and the unseen.
}

// endedEarlier reports whether all requests of a step should have been booked before the period.
func (c *comparer) endedEarlier(e *effect) bool {
	return !e.ended.IsZero() && e.ended.Add(c.MaxLatency+c.skew).Before(c.From)
}

// outlastsPeriods reports whether a step began before this period, and fitted into that of no earlier night either.
func (c *comparer) outlastsPeriods(e *effect) bool {
	if !e.firstTry.Before(c.From) || c.To.IsZero() {
		return false
	}
	back := c.From.Sub(e.firstTry).Truncate(oneDay) + oneDay
	return e.ended.Add(c.MaxLatency).After(c.To.Add(-back))
}

// checkEdges looks at the only payment of a step.
func (c *comparer) checkEdges(e *effect, paid Line) {
	old := c.endedEarlier(e)
	switch {
	case old && paid.hasOwnID() && e.id != "": // The ids show whether it is the same booking, in a later stage.
		c.edges.old = append(c.edges.old, paid.place())
	case old, e.retried && c.outlastsPeriods(e):
		c.edges.unsure = append(c.edges.unsure, paid.place())
		c.edges.from = retry.Earliest(c.edges.from, e.firstTry)
	}
	c.edges.current = c.edges.current || !old
}

// checkUnbookedEdge looks at a completed step without a line, which began before the period.
func (c *comparer) checkUnbookedEdge(e *effect) {
	due := e.ended.Add(c.MaxLatency).Before(c.To)
	if due && e.ended.After(c.From) && c.outlastsPeriods(e) {
		c.edges.unseen = append(c.edges.unseen, e.key.String())
		c.edges.from = retry.Earliest(c.edges.from, e.firstTry)
	}
}

func (e edges) gaps() []string {
	advice := "compare once with all statements from " + e.from.UTC().Format(time.DateOnly)
	slices.Sort(e.unseen)
	unseen := gapAt("these payments may be missing, or be in an earlier statement; "+advice, e.unseen)
	slices.Sort(e.unsure)
	slices.Sort(e.old)
	if len(e.unsure) > 0 || e.current {
		const why = "these may be second payments, because their steps also ran before the period; "
		return append(unseen, gapAt(why+advice, e.unsure)...)
	}
	return append(unseen, gapAt("all payments are older than the period; get that period's statement, "+
		"or raise the max latency if the provider books so late", e.old)...)
}
