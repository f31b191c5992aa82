package operator

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/claimonce/claimonce/store"
)

// An unbookedStep took effect and has no line. Whether it is missing depends on the statement's steps and period, and
// only the end of the scan shows their defaults. A day's statement leaves a month of such steps, so they are packed.
type unbookedStep struct {
	begun, ended int64  // in Unix milliseconds
	text         string // tenant, key, step and id
}

// packed stands between the parts of a text. Of those parts, only the last can contain it.
const packed = "\x00"

// noteUnbooked keeps a step without a line, unless the statement's own settings say that it needs none.
func (c *comparer) noteUnbooked(e *effect) {
	otherStep := len(c.Steps) > 0 && !covers(c.Steps, e.step)
	otherPeriod := e.begun.Before(c.From) || !c.To.IsZero() && e.ended.After(c.To)
	if e.belief != tookEffect || otherStep || otherPeriod {
		return
	}
	text := strings.Join([]string{e.key.Tenant, e.key.ID, e.step, e.id}, packed)
	c.unbooked = append(c.unbooked, unbookedStep{e.begun.UnixMilli(), e.ended.UnixMilli(), text})
}

func (c *comparer) reportMissing() {
	from, to := c.surePeriod()
	for _, u := range c.unbooked {
		if u.begun < from.UnixMilli() || u.ended >= to.UnixMilli() {
			continue
		}
		parts := strings.SplitN(u.text, packed, 4)
		key := store.Key{Tenant: parts[0], Operation: c.Operation, ID: parts[1]}
		e := effect{key: key, step: parts[2], id: parts[3]}
		if len(c.Steps) > 0 || len(c.booked) == 0 || c.booked[withoutRound(e.step)] {
			c.report(Missing, &e, nil)
		}
	}
	c.found.From, c.found.To = from, to
	c.found.Steps = c.Steps
	if len(c.Steps) == 0 {
		c.found.Steps = slices.Sorted(maps.Keys(c.booked))
	}
}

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
