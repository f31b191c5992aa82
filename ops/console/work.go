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
	"github.com/claimonce/claimonce/store"
)

const (
	maxOutcomes = 2000            // bounds the cost of a read
	workTime    = 3 * time.Second // A slow trail must not hold back the verdict for long.
	nowRows     = 6
	workRows    = 50
)

// A workCache shares one read of the newest outcomes among all tabs.
type workCache struct {
	mu   sync.Mutex
	last workRead
}

// A workRead is never changed afterwards.
type workRead struct {
	At      time.Time
	Err     error
	Cut     time.Time     // Earlier outcomes were not read. Zero means that the whole day was read.
	entries []audit.Entry // only those in the scope, the oldest first
}

// readWork reads the trail, unless it was read at fresh or later.
func (c *Console) readWork(ctx context.Context, fresh time.Time) workRead {
	c.work.mu.Lock()
	defer c.work.mu.Unlock()
	if c.cfg.Client.AuditReader == nil || !c.work.last.At.Before(fresh) {
		return c.work.last
	}
	ctx, cancel := context.WithTimeout(ctx, workTime)
	defer cancel()
	r := workRead{At: time.Now()}
	entries, more, err := c.cfg.Client.AuditReader.Outcomes(ctx, chartStart(r.At, widestBar), maxOutcomes)
	r.Err = err
	if more && len(entries) > 0 {
		r.Cut = entries[0].Time
	}
	r.entries = slices.DeleteFunc(entries, func(e audit.Entry) bool {
		return !c.cfg.Scope.Has(dedupe.Key{Tenant: e.Tenant, Operation: e.Operation})
	})
	c.work.last = r
	return r
}

type workPage struct {
	workRead
	Readable     bool
	Chart        *throughput
	State, Query string // what the rows are filtered by
	Rows         []workRow
	More         int
	OnlyHashes   bool // The workers write no details.
}

// A workRow is an operation's last outcome. Earlier outcomes fill in its key and labels.
type workRow struct {
	audit.Entry
	Badge   label
	Earlier string // the error of an earlier attempt
	states  []string
}

func (c *Console) showWork(ctx context.Context, v visit) (page, error) {
	w := workPage{State: v.field("state"), Query: v.field("q")}
	c.fillWork(&w, c.readWork(ctx, time.Now().Add(-lookEvery)), workRows)
	return page{template: "work", Title: "Work", Data: w}, nil
}

func (c *Console) fillWork(w *workPage, r workRead, most int) {
	w.workRead = r
	w.Readable = c.cfg.Client.AuditReader != nil
	w.Chart = throughputOf(r)
	rows := c.rowsOf(r.entries)
	w.OnlyHashes = len(rows) > 0 && !slices.ContainsFunc(r.entries, func(e audit.Entry) bool { return e.Key != "" })
	rows = slices.DeleteFunc(rows, func(row workRow) bool {
		return w.State != "" && !slices.Contains(row.states, w.State) || !row.mentions(w.Query)
	})
	w.Rows = rows[:min(len(rows), most)]
	w.More = max(0, len(rows)-most)
}

// rowsOf returns one row for each operation, the newest first.
func (c *Console) rowsOf(entries []audit.Entry) (rows []workRow) {
	places := map[string]int{}
	for _, e := range slices.Backward(entries) {
		i, seen := places[e.KeyHash]
		if !seen {
			i = len(rows)
			places[e.KeyHash] = len(rows)
			rows = append(rows, workRow{Entry: e, Badge: outcomeLabel(entryOutcome(e))})
		}
		row := &rows[i]
		known, _ := c.keys.get(e.KeyHash)
		row.Key = cmp.Or(row.Key, e.Key, known.ID)
		row.states = append(row.states, entryOutcome(e))
		if row.Labels == nil {
			row.Labels = e.Labels
		}
		if row.Failure == "" {
			row.Earlier = cmp.Or(row.Earlier, e.Failure)
		}
	}
	return rows
}

func (r workRow) mentions(query string) bool {
	if query == "" {
		return true
	}
	var text strings.Builder
	fmt.Fprintln(&text, r.Key, "hash:"+r.KeyHash, r.Operation, r.Tenant, r.Failure, r.Earlier)
	for name, value := range r.Labels {
		fmt.Fprintln(&text, name, value)
	}
	return strings.Contains(strings.ToLower(text.String()), strings.ToLower(query))
}

const (
	chartBars    = 48
	barUnits     = 10 // the width of a bar in the SVG
	chartTicks   = 4
	outcomeKinds = 6                // completed, declined, retryable, unknown, failed and terminated
	widestBar    = 30 * time.Minute // so the chart covers a day at most
)

// A throughput shows outcomes over time. Its SVG is 100 units high, and has 10 units for each bar.
type throughput struct {
	Totals  []total
	Columns []column
	Ticks   []string
	Width   time.Duration // of a bar
	Most    int           // outcomes in the highest bar
	Unread  float64       // the width of the part that was not read
}

type total struct {
	label
	State, Meaning string
	Count          int
}

type column struct {
	X      int
	Title  string
	Blocks []block
}

type block struct {
	Tone      string
	Y, Height float64
}

// chartStart keeps bars on round times, so that they do not change from one refresh to the next.
func chartStart(now time.Time, width time.Duration) time.Time {
	return now.Truncate(width).Add(-(chartBars - 1) * width)
}

// barWidth returns the narrowest bar with which the chart reaches back to oldest.
func barWidth(now, oldest time.Time) time.Duration {
	const s, m = time.Second, time.Minute
	for _, width := range []time.Duration{s, 5 * s, 15 * s, m, 5 * m, 15 * m} {
		if !chartStart(now, width).After(oldest) {
			return width
		}
	}
	return widestBar
}

func throughputOf(r workRead) *throughput {
	if len(r.entries) == 0 {
		return nil
	}
	t := &throughput{Width: barWidth(r.At, cmp.Or(r.Cut, r.entries[0].Time))}
	add := func(s store.State, meaning string) {
		t.Totals = append(t.Totals, total{label: stateLabel(s), State: s.String(), Meaning: meaning})
	}
	add(store.StateCompleted, "ran to the end")
	t.Totals = append(t.Totals,
		total{label: outcomeLabel(outcomeDeclined), State: outcomeDeclined, Meaning: "completed anyway"})
	add(store.StateRetryable, "may run again")
	add(store.StateUnknown, "may have taken effect")
	add(store.StateFailed, "had no effect")
	add(store.StateTerminated, "will not run")
	start := chartStart(r.At, t.Width)
	var counts [chartBars][outcomeKinds]int
	var heights [chartBars]int
	for _, e := range r.entries {
		if kind := slices.IndexFunc(t.Totals, func(t total) bool { return t.State == entryOutcome(e) }); kind >= 0 {
			bar := min(max(0, e.Time.Sub(start)/t.Width), chartBars-1) // A worker's clock may be ahead.
			counts[bar][kind]++
			heights[bar]++
			t.Totals[kind].Count++
			t.Most = max(t.Most, heights[bar])
		}
	}
	if !r.Cut.IsZero() {
		t.Unread = barUnits * min(chartBars, max(0, float64(r.Cut.Sub(start))/float64(t.Width)))
	}
	layout := "15:04"
	if t.Width < time.Minute {
		layout = time.TimeOnly
	}
	clock := func(bar int) string { return start.Add(time.Duration(bar) * t.Width).UTC().Format(layout) }
	for i, n := range counts {
		t.Columns = append(t.Columns, t.column(barUnits*i, clock(i)+" UTC", n))
	}
	for i := 0; i < chartBars; i += chartBars / chartTicks {
		t.Ticks = append(t.Ticks, clock(i))
	}
	return t
}

// column keeps a single failure visible among thousands of completions.
func (t *throughput) column(x int, title string, counts [outcomeKinds]int) column {
	const least = 2
	c, top := column{X: x, Title: title}, 100.0
	for kind, n := range counts {
		if n > 0 {
			height := max(least, (100-(outcomeKinds-1)*least)*float64(n)/float64(t.Most))
			top -= height
			c.Blocks = append(c.Blocks, block{t.Totals[kind].Tone, top, height})
			c.Title += fmt.Sprintf("\n%s: %s", t.Totals[kind].Text, number(n))
		}
	}
	return c
}
