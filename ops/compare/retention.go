package compare

import (
	"cmp"
	"fmt"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/std/optionaltime"
	"github.com/claimonce/claimonce/store"
)

// This file determines how far back the table is complete. Before that time, a line without a record is normal.

// retentionEvidence is what the finished records show about the workers' window, which the caller may not know.
type retentionEvidence struct {
	shortestWindow time.Duration // among the records that may be in the statement
	oldestEnd      time.Time     // among the records that are within their window
}

func (c *statementComparer) noteRetention(rec *store.Record) {
	if !rec.Terminal() || rec.Imported || rec.Window == 0 { // An import has the operator's window, not the workers'.
		return
	}
	r := &c.retention
	if !rec.EndedAt.Before(c.From.Add(-c.MaxLatency)) {
		r.shortestWindow = min(cmp.Or(r.shortestWindow, rec.Window), rec.Window)
	}
	// A record that only its duplicates have kept says nothing about the others of its age.
	if rec.ExpiresAt.After(c.now) && rec.EndedAt.Add(rec.Window).After(c.now) {
		r.oldestEnd = optionaltime.Earliest(r.oldestEnd, rec.EndedAt)
	}
}

// retainedFrom returns the earliest start of a period whose payments all still have their records.
func (c *statementComparer) retainedFrom() time.Time {
	from := c.now.Add(-cmp.Or(c.retention.shortestWindow, rules.DefaultWindow))
	// A long window may have been set recently, so it counts only as far back as a record has survived.
	proven := optionaltime.Earliest(c.retention.oldestEnd, c.now.Add(-rules.DefaultWindow))
	return optionaltime.Latest(from, proven).Add(c.MaxLatency)
}

// reportLinesWithoutRecord reports the lines as discrepancies, unless their records may have expired. Lines have no
// dates, so one such line casts doubt on them all.
func (c *statementComparer) reportLinesWithoutRecord(unexplained []Discrepancy) (problems []string) {
	from := c.retainedFrom()
	if c.From.IsZero() || !c.From.Before(from) {
		c.result.Discrepancies = append(c.result.Discrepancies, unexplained...)
		return nil
	}
	c.result.RetainedFrom = from
	var locations []string
	for _, d := range unexplained {
		locations = append(locations, d.Lines[0].location())
	}
	firstFullDay := from.UTC().Truncate(oneDay).Add(oneDay).Format(time.DateOnly)
	return describeProblemLocations(fmt.Sprintf("the period begins before the records that the table still holds; "+
		"compare a statement that begins on %s or later, and see docs/reconciliation.md#compare-a-calendar-month; "+
		"the records of these lines (%d in all) may have expired", firstFullDay, len(locations)), locations)
}
