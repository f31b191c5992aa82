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
	"github.com/claimonce/claimonce/ops/audit"
)

// This file builds the Activity page: a chart and a table of how recent attempts have ended. It reads the audit trail,
// so it needs no scan of the records. Unless workers set audit.Config.IncludeDetails, the trail has only keys' hashes.

const (
	maxActivityEntries      = 2000            // bounds the cost of a read
	activityTimeout         = 3 * time.Second // A slow trail must not delay the overview for long.
	maxOverviewActivityRows = 6
	maxActivityRows         = 50
)

// A recentOutcomesCache shares one read of the newest outcomes among all browser tabs.
type recentOutcomesCache struct {
	mu   sync.Mutex
	last recentOutcomesSnapshot
}

// A recentOutcomesSnapshot is never changed afterwards.
type recentOutcomesSnapshot struct {
	At              time.Time
	Err             error
	TruncatedBefore time.Time     // Earlier outcomes were not read. Zero means that the whole day was read.
	entries         []audit.Entry // only those in the scope, the oldest first
}

// loadRecentOutcomes returns the cached snapshot, and first reloads it if it is older than the time fresh.
func (c *Console) loadRecentOutcomes(ctx context.Context, fresh time.Time) recentOutcomesSnapshot {
	c.activity.mu.Lock()
	defer c.activity.mu.Unlock()
	if c.cfg.Client.AuditReader == nil || !c.activity.last.At.Before(fresh) {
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
	State, Query   string // what the rows are filtered by
	Rows           []activityRow
	OmittedRows    int
	OnlyHashes     bool // The workers write no details.
}

// An activityRow is an operation's last outcome. Earlier outcomes fill in its key and labels.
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

// activityRows returns one row for each operation, the newest first.
func (c *Console) activityRows(entries []audit.Entry) (rows []activityRow) {
	places := map[string]int{}
	for _, e := range slices.Backward(entries) {
		i, seen := places[e.KeyHash]
		if !seen {
			i = len(rows)
			places[e.KeyHash] = len(rows)
			rows = append(rows, activityRow{Entry: e, Badge: entryStateBadge(e)})
		}
		row := &rows[i]
		known, _ := c.keysByHash.get(e.KeyHash) // The console caches the keys of records that it has loaded.
		row.Key = cmp.Or(row.Key, e.Key, known.ID)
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
	if query == "" {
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
	outcomeKinds   = 8                // the most that outcomeTotalsFor returns
	maxBarInterval = 30 * time.Minute // so the chart covers a day at most
)

// A throughputChart shows outcomes over time. Its SVG is 100 units high, and has 10 units for each bar.
type throughputChart struct {
	Totals      []outcomeTotal
	Bars        []stackedBar
	Ticks       []string
	BarInterval time.Duration // of a bar
	MaxCount    int           // outcomes in the highest bar
	UnreadWidth float64       // the width of the part that was not read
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

// chartStart keeps bars on round times, so that they do not change from one refresh to the next.
func chartStart(now time.Time, width time.Duration) time.Time {
	return now.Truncate(width).Add(-(chartBars - 1) * width)
}

// chartBucketDuration returns the narrowest bar with which the chart reaches back to oldest.
func chartBucketDuration(now, oldest time.Time) time.Duration {
	const s, m = time.Second, time.Minute
	for _, width := range []time.Duration{s, 5 * s, 15 * s, m, 5 * m, 15 * m} {
		if !chartStart(now, width).After(oldest) {
			return width
		}
	}
	return maxBarInterval
}

// outcomeTotalsFor returns the totals that the chart shows, not yet counted.
func outcomeTotalsFor(entries []audit.Entry) (totals []outcomeTotal) {
	add := func(s dedupe.State, description string) {
		totals = append(totals, outcomeTotal{badge: legendBadge(s), State: string(s), Description: description})
	}
	addIfSeen := func(s dedupe.State, description string) {
		if slices.ContainsFunc(entries, func(e audit.Entry) bool { return e.To == string(s) }) {
			add(s, description)
		}
	}
	add(dedupe.StateCompleted, "ran to the end")
	add(dedupe.StateDeclined, "completed anyway")
	add(dedupe.StateRetryable, "may run again")
	addIfSeen(dedupe.StateExhausted, "need a redrive")
	add(dedupe.StateUnknown, "may have taken effect")
	add(dedupe.StateFailed, "had no effect")
	add(dedupe.StateTerminated, "will not run")
	addIfSeen(dedupe.StatePartial, "ended after some steps")
	return totals
}

// legendBadge gives each state its own color, because a bar has no words to tell two states of one tone apart.
func legendBadge(s dedupe.State) badge {
	b := stateBadge(s)
	if s == dedupe.StateDeclined || s == dedupe.StateExhausted || s == dedupe.StatePartial {
		b.Tone = string(s) // a class of activity.css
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
	clock := func(bar int) string { return start.Add(time.Duration(bar) * t.BarInterval).UTC().Format(layout) }
	for i, n := range counts {
		t.Bars = append(t.Bars, t.buildBar(barSVGWidth*i, clock(i)+" UTC", n))
	}
	for i := 0; i < chartBars; i += chartBars / chartTicks {
		t.Ticks = append(t.Ticks, clock(i))
	}
	return t
}

// buildBar keeps a single failure visible among thousands of completions.
func (t *throughputChart) buildBar(x int, title string, counts [outcomeKinds]int) stackedBar {
	const minHeight = 2
	c, top := stackedBar{X: x, Title: title}, 100.0
	for kind, n := range counts {
		if n > 0 {
			height := max(minHeight, (100-(outcomeKinds-1)*minHeight)*float64(n)/float64(t.MaxCount))
			top -= height
			c.Segments = append(c.Segments, barSegment{t.Totals[kind].Tone, top, height})
			c.Title += fmt.Sprintf("\n%s: %s", t.Totals[kind].Text, formatNumber(n))
		}
	}
	return c
}
