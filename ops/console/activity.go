package console

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/ops/audit"
)

// This file builds the Activity page, which shows the outcomes of recent attempts as a chart and a table. The data
// comes from the audit trail, so no table scan is needed. The trail contains key hashes instead of keys unless the
// workers set audit.Config.IncludeDetails.

const (
	maxActivityEntries      = 2000            // limits the cost of reading the audit trail
	activityTimeout         = 3 * time.Second // limits how long a slow audit trail can delay the overview
	maxOverviewActivityRows = 6
	maxActivityRows         = 50
)

// A recentOutcomesCache caches the most recent outcomes so that all browser tabs share one read of the audit trail.
type recentOutcomesCache struct {
	mu   sync.Mutex
	last recentOutcomesSnapshot
}

// A recentOutcomesSnapshot is the immutable result of reading recent outcomes from the audit trail.
type recentOutcomesSnapshot struct {
	At              time.Time
	Err             error
	TruncatedBefore time.Time     // Outcomes before this time were not read. It is zero if the whole day was read.
	entries         []audit.Entry // entries within Config.Scope, oldest first
}

// loadRecentOutcomes returns the cached snapshot, reloading it first if it is older than notBefore.
func (c *Console) loadRecentOutcomes(ctx context.Context, notBefore time.Time) recentOutcomesSnapshot {
	c.activity.mu.Lock()
	defer c.activity.mu.Unlock()
	if c.cfg.Client.AuditReader == nil || !c.activity.last.At.Before(notBefore) {
		return c.activity.last
	}
	ctx, cancel := context.WithTimeout(ctx, activityTimeout)
	defer cancel()
	r := recentOutcomesSnapshot{At: time.Now()}
	entries, more, err := c.cfg.Client.AuditReader.Outcomes(ctx, chartStart(r.At, maxBarInterval), maxActivityEntries)
	r.Err = err
	if more && len(entries) > 0 {
		r.TruncatedBefore = entries[0].Time
	}
	r.entries = slices.DeleteFunc(entries, func(e audit.Entry) bool {
		return !c.cfg.Scope.Contains(dedupe.Key{Tenant: e.Tenant, Operation: e.Operation})
	})
	c.activity.last = r
	return r
}

type activityPage struct {
	recentOutcomesSnapshot
	HasAuditReader bool
	Chart          *throughputChart
	State, Query   string // filters applied to Rows
	Rows           []activityRow
	OmittedRows    int
	OnlyHashes     bool // No entry has a key, because the workers do not set IncludeDetails.
}

// An activityRow shows an operation's latest outcome. If that audit entry lacks the key or labels, they are copied from
// the operation's earlier entries.
type activityRow struct {
	audit.Entry
	Badge         badge
	PreviousError string // the error of an earlier attempt
	states        []string
}

func (c *Console) showRecentOutcomes(ctx context.Context, req authorizedRequest) (pageResponse, error) {
	p := activityPage{State: req.formValue("state"), Query: req.formValue("q")}
	c.fillActivityPage(&p, c.loadRecentOutcomes(ctx, time.Now().Add(-pollInterval)), maxActivityRows)
	return pageResponse{template: "activity", Title: "Activity", Data: p}, nil
}

func (c *Console) fillActivityPage(p *activityPage, r recentOutcomesSnapshot, limit int) {
	p.recentOutcomesSnapshot = r
	p.HasAuditReader = c.cfg.Client.AuditReader != nil
	p.Chart = newThroughputChart(r)
	rows := c.activityRows(r.entries)
	p.OnlyHashes = len(rows) > 0 && !slices.ContainsFunc(r.entries, func(e audit.Entry) bool { return e.Key != "" })
	rows = slices.DeleteFunc(rows, func(row activityRow) bool {
		return p.State != "" && !slices.Contains(row.states, p.State) || !row.matchesQuery(p.Query)
	})
	p.Rows = rows[:min(len(rows), limit)]
	p.OmittedRows = max(0, len(rows)-limit)
}

// activityRows returns one row per operation, newest first.
func (c *Console) activityRows(entries []audit.Entry) (rows []activityRow) {
	indexByHash := map[string]int{}
	for _, e := range slices.Backward(entries) {
		i, seen := indexByHash[e.KeyHash]
		if !seen {
			i = len(rows)
			indexByHash[e.KeyHash] = len(rows)
			rows = append(rows, activityRow{Entry: e, Badge: entryStateBadge(e)})
		}
		row := &rows[i]
		cachedKey, _ := c.keysByHash.get(e.KeyHash) // The console caches the keys of records that it has loaded.
		row.Key = cmp.Or(row.Key, e.Key, cachedKey.ID)
		row.states = append(row.states, auditEntryOutcome(e))
		if row.Labels == nil {
			row.Labels = e.Labels
		}
		if row.Failure == "" {
			row.PreviousError = cmp.Or(row.PreviousError, e.Failure)
		}
	}
	return rows
}

func (r activityRow) matchesQuery(query string) bool {
	if query == "" || r.Key == triage.StoredID(query) {
		return true
	}
	var text strings.Builder
	fmt.Fprintln(&text, r.Key, "hash:"+r.KeyHash, r.Operation, r.Tenant, r.Failure, r.PreviousError)
	for name, value := range r.Labels {
		fmt.Fprintln(&text, name, value)
	}
	return strings.Contains(strings.ToLower(text.String()), strings.ToLower(query))
}

const (
	chartBars      = 48
	barSVGWidth    = 10 // the width of a bar in the SVG
	chartTicks     = 4
	outcomeKinds   = 8                // maximum number of totals that outcomeTotalsFor returns
	maxBarInterval = 30 * time.Minute // limits the chart to one day
)

// A throughputChart shows outcomes over time. Its SVG is 100 units high, and each bar is 10 units wide.
type throughputChart struct {
	Totals      []outcomeTotal
	Bars        []stackedBar
	Ticks       []string
	BarInterval time.Duration // time span covered by each bar
	MaxCount    int           // number of outcomes in the tallest bar
	UnreadWidth float64       // SVG width of the period whose outcomes were not read
}

type outcomeTotal struct {
	badge
	State, Description string
	Count              int
}

type stackedBar struct {
	X        int
	Title    string
	Segments []barSegment
}

type barSegment struct {
	Tone      string
	Y, Height float64
}

// chartStart returns the start time of the first bar. Bars are aligned to multiples of width so that they do not shift
// between refreshes.
func chartStart(now time.Time, width time.Duration) time.Time {
	return now.Truncate(width).Add(-(chartBars - 1) * width)
}

// chartBucketDuration returns the shortest bar interval that lets the chart cover the period from oldest to now.
func chartBucketDuration(now, oldest time.Time) time.Duration {
	const s, m = time.Second, time.Minute
	for _, width := range []time.Duration{s, 5 * s, 15 * s, m, 5 * m, 15 * m} {
		if !chartStart(now, width).After(oldest) {
			return width
		}
	}
	return maxBarInterval
}

// outcomeTotalsFor returns a zero total for each kind of outcome that the chart shows. The descriptions are in the past
// tense because the totals count events, and an operation may have changed its state since.
func outcomeTotalsFor(entries []audit.Entry) (totals []outcomeTotal) {
	add := func(s dedupe.State, description string) {
		totals = append(totals, outcomeTotal{badge: legendBadge(s), State: string(s), Description: description})
	}
	addIfSeen := func(s dedupe.State, description string) {
		if slices.ContainsFunc(entries, func(e audit.Entry) bool { return e.To == string(s) }) {
			add(s, description)
		}
	}
	add(dedupe.StateCompleted, "ran to completion")
	add(dedupe.StateDeclined, "ended after a decline")
	add(dedupe.StateRetryable, "were left for a retry")
	addIfSeen(dedupe.StateExhausted, "ran out of attempts")
	add(dedupe.StateUnknown, "had no clear result")
	add(dedupe.StateFailed, "had no effect")
	add(dedupe.StateTerminated, "were stopped")
	addIfSeen(dedupe.StatePartial, "were terminated after some steps")
	return totals
}

// legendBadge returns a badge with a color unique to the state. Bar segments have no labels, so states that normally
// share a tone would otherwise be indistinguishable.
func legendBadge(s dedupe.State) badge {
	b := stateBadge(s)
	if s == dedupe.StateDeclined || s == dedupe.StateExhausted || s == dedupe.StatePartial {
		b.Text = capitalize(string(s)) // A legend has room for only one word.
		b.Tone = string(s)             // a CSS class defined in activity.css
	}
	return b
}

func newThroughputChart(r recentOutcomesSnapshot) *throughputChart {
	if len(r.entries) == 0 {
		return nil
	}
	t := &throughputChart{BarInterval: chartBucketDuration(r.At, cmp.Or(r.TruncatedBefore, r.entries[0].Time))}
	t.Totals = outcomeTotalsFor(r.entries)
	start := chartStart(r.At, t.BarInterval)
	var counts [chartBars][outcomeKinds]int
	var heights [chartBars]int
	for _, e := range r.entries {
		if kind := slices.IndexFunc(t.Totals, func(t outcomeTotal) bool {
			return t.State == auditEntryOutcome(e)
		}); kind >= 0 {
			bar := min(max(0, e.Time.Sub(start)/t.BarInterval), chartBars-1) // A worker's clock may be ahead.
			counts[bar][kind]++
			heights[bar]++
			t.Totals[kind].Count++
			t.MaxCount = max(t.MaxCount, heights[bar])
		}
	}
	if !r.TruncatedBefore.IsZero() {
		t.UnreadWidth = barSVGWidth * min(chartBars,
			max(0, float64(r.TruncatedBefore.Sub(start))/float64(t.BarInterval)))
	}
	layout := "15:04"
	if t.BarInterval < time.Minute {
		layout = time.TimeOnly
	}
	timeLabel := func(bar int) string { return start.Add(time.Duration(bar) * t.BarInterval).UTC().Format(layout) }
	for i, n := range counts {
		t.Bars = append(t.Bars, t.buildBar(barSVGWidth*i, timeLabel(i)+" UTC", n))
	}
	for i := 0; i < chartBars; i += chartBars / chartTicks {
		t.Ticks = append(t.Ticks, timeLabel(i))
	}
	return t
}

// buildBar builds one stacked bar. Segments have a minimum height so that a single failure remains visible among
// thousands of completions.
func (t *throughputChart) buildBar(x int, title string, counts [outcomeKinds]int) stackedBar {
	const minHeight = 2
	bar, top := stackedBar{X: x, Title: title}, 100.0
	for kind, n := range counts {
		if n > 0 {
			height := max(minHeight, (100-(outcomeKinds-1)*minHeight)*float64(n)/float64(t.MaxCount))
			top -= height
			bar.Segments = append(bar.Segments, barSegment{t.Totals[kind].Tone, top, height})
			bar.Title += fmt.Sprintf("\n%s: %s", t.Totals[kind].Text, formatNumber(n))
		}
	}
	return bar
}
