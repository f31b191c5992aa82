package console

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/claimonce/claimonce/store"
)

const (
	chartBars = 48
	widestBar = 30 * time.Minute // so the chart covers a day at most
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
	add(store.StateCompleted, "took effect")
	add(store.StateRetryable, "did not finish; may run again")
	add(store.StateUnknown, "may have taken effect")
	add(store.StateFailed, "will not be retried")
	start := chartStart(r.At, t.Width)
	var counts [chartBars][4]int
	for _, e := range r.entries {
		if kind := slices.IndexFunc(t.Totals, func(t total) bool { return t.State == e.To }); kind >= 0 {
			n := &counts[min(max(0, e.Time.Sub(start)/t.Width), chartBars-1)] // A worker's clock may be ahead.
			n[kind]++
			t.Totals[kind].Count++
			t.Most = max(t.Most, n[0]+n[1]+n[2]+n[3])
		}
	}
	if !r.Cut.IsZero() {
		t.Unread = 10 * min(chartBars, max(0, float64(r.Cut.Sub(start))/float64(t.Width)))
	}
	layout := "15:04"
	if t.Width < time.Minute {
		layout = time.TimeOnly
	}
	clock := func(bar int) string { return start.Add(time.Duration(bar) * t.Width).UTC().Format(layout) }
	for i, n := range counts {
		t.Columns = append(t.Columns, t.column(10*i, clock(i)+" UTC", n))
	}
	for i := 0; i < chartBars; i += chartBars / 4 {
		t.Ticks = append(t.Ticks, clock(i))
	}
	return t
}

// column keeps a single failure visible among thousands of completions.
func (t *throughput) column(x int, title string, counts [4]int) column {
	const least = 2
	c, top := column{X: x, Title: title}, 100.0
	for kind, n := range counts {
		if n > 0 {
			height := max(least, (100-3*least)*float64(n)/float64(t.Most))
			top -= height
			c.Blocks = append(c.Blocks, block{t.Totals[kind].Tone, top, height})
			c.Title += fmt.Sprintf("\n%s: %s", t.Totals[kind].Text, number(n))
		}
	}
	return c
}
