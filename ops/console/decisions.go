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
	maxDecisions    = 500
	maxDecisionDays = 30
)

// A decisionsPage lists recent operator actions from the audit trail, such as resolving an operation or redriving a
// dead letter.
type decisionsPage struct {
	HasAuditReader      bool
	Days, OmittedEvents int
	Events              []timelineEvent // newest first
}

func (c *Console) showDecisions(ctx context.Context, req authorizedRequest) (pageResponse, error) {
	days, _ := strconv.Atoi(req.formValue("days"))
	d := &decisionsPage{HasAuditReader: c.cfg.Client.AuditReader != nil, Days: min(max(days, 1), maxDecisionDays)}
	p := pageResponse{template: "decisions", Title: "Decisions", Data: d}
	if !d.HasAuditReader {
		return p, nil
	}
	entries, err := c.cfg.Client.AuditReader.Decisions(ctx, time.Now().UTC().AddDate(0, 0, -d.Days))
	for _, e := range slices.Backward(timelineEventsOf(entries)) {
		switch {
		case !c.cfg.Scope.Contains(dedupe.Key{Tenant: e.Tenant, Operation: e.Operation}):
		case len(d.Events) == maxDecisions:
			d.OmittedEvents++
		default:
			// By default, audit entries hold only a key's hash. Show the key itself if this console has seen it.
			key, _ := c.keysByHash.get(e.KeyHash)
			e.Key = cmp.Or(e.Key, key.ID)
			d.Events = append(d.Events, e)
		}
	}
	return p, err
}
