package console

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/claimonce/claimonce/dedupe"
)

const (
	maxDecisions = 500
	maxDays      = 30
)

type decisionsPage struct {
	Readable   bool
	Days, More int
	Events     []event // the newest first
}

func (c *Console) showDecisions(ctx context.Context, v visit) (page, error) {
	days, _ := strconv.Atoi(v.field("days"))
	d := &decisionsPage{Readable: c.cfg.Client.AuditReader != nil, Days: min(max(days, 1), maxDays)}
	p := page{template: "decisions", Title: "Decisions", Data: d}
	if !d.Readable {
		return p, nil
	}
	entries, err := c.cfg.Client.AuditReader.Decisions(ctx, time.Now().UTC().AddDate(0, 0, -d.Days))
	for _, e := range slices.Backward(eventsOf(entries)) {
		switch {
		case !c.cfg.Scope.Has(dedupe.Key{Tenant: e.Tenant, Operation: e.Operation}):
		case len(d.Events) == maxDecisions:
			d.More++
		default:
			key, _ := c.keys.get(e.KeyHash)
			e.Key = cmp.Or(e.Key, key.ID)
			d.Events = append(d.Events, e)
		}
	}
	return p, err
}
