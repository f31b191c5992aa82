package console

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/ops/audit"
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
	newest := newestDecisions{awaitsOutcome: map[entryAuthor]bool{}}
	since := time.Now().UTC().AddDate(0, 0, -d.Days)
	err := eachDecision(ctx, c.cfg.Client.AuditReader, since, func(e audit.Entry) {
		if c.cfg.Scope.Contains(dedupe.Key{Tenant: e.Tenant, Operation: e.Operation}) {
			newest.add(e)
		}
	})
	if err != nil {
		return p, err
	}
	events := timelineEventsOf(newest.entries)
	for _, e := range slices.Backward(events[max(0, len(events)-maxDecisions):]) {
		// By default, audit entries hold only a key's hash. Show the key itself if this console has seen it.
		key, _ := c.keysByHash.get(e.KeyHash)
		e.Key = cmp.Or(e.Key, key.ID)
		d.Events = append(d.Events, e)
	}
	d.OmittedEvents = newest.events - len(d.Events)
	return p, nil
}

// A decisionStreamer is an audit table that can read its decisions without holding them all in memory.
type decisionStreamer interface {
	EachDecision(ctx context.Context, since time.Time, visit func(audit.Entry) error) error
}

func eachDecision(ctx context.Context, r audit.Reader, since time.Time, visit func(audit.Entry)) error {
	if table, ok := r.(decisionStreamer); ok {
		return table.EachDecision(ctx, since, func(e audit.Entry) error {
			visit(e)
			return nil
		})
	}
	entries, err := r.Decisions(ctx, since)
	for _, e := range entries {
		visit(e)
	}
	return err
}

// newestDecisions keeps enough entries to fill the page and only counts the rest, because an import writes an entry for
// every key, and the console may share its memory with a worker.
type newestDecisions struct {
	entries       []audit.Entry
	events        int                  // the number that [timelineEventsOf] would return for all the entries
	awaitsOutcome map[entryAuthor]bool // authors whose last entry is an intent that an outcome would replace
}

func (n *newestDecisions) add(e audit.Entry) {
	by := authorOf(e)
	if !n.awaitsOutcome[by] || e.Outcome == triage.OutcomeIntended {
		n.events++
	}
	delete(n.awaitsOutcome, by)
	if isReplacedByOutcome(e) {
		n.awaitsOutcome[by] = true
	}
	const maxEntries = 2 * maxDecisions // An intent and its outcome make one event.
	n.entries = append(n.entries[max(0, len(n.entries)+1-maxEntries):], e)
}
