package console

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/claimonce/claimonce/internal/admin"
	"github.com/claimonce/claimonce/store"
)

const rowsOnAScreen = 8

// nowPage answers one question: do I have to do something?
type nowPage struct {
	snapshot
	Verdict   verdict
	Groups    []group
	Proposals []proposal
	More      int // listed operations beyond the rows shown
	Dead      int
	Long      bool // The groups do not fit on one screen.
	Waits     []bar
	Trend     *trend
	Work      *workPage // only while nothing waits
}

type verdict struct{ Tone, Text, Detail string }

// A group holds rows that have one cause and the same choices.
type group struct {
	label
	Step     string // the interrupted step of all its rows, if they need a person
	Hint     string
	Urgent   bool
	HalfDone bool // of all its rows, if the heading doesn't say so
	Rows     []row
	Choices  []admin.Choice
}

func (c *Console) showNow(ctx context.Context, _ visit) (page, error) {
	s := c.watcher.look(ctx)
	n := nowPage{
		snapshot: s, Groups: c.groupRows(s.rows), More: max(0, len(s.waiting)-maxRows),
		Long:      len(s.rows) > rowsOnAScreen,
		Proposals: slices.DeleteFunc(c.proposals.all(), proposal.over),
		Waits:     histogram(s.waiting), Trend: trendOf(s.samples),
	}
	for _, q := range s.Queues {
		n.Dead += int(max(0, q.Dead))
	}
	var urgent []row
	for _, g := range n.Groups {
		if g.Urgent {
			urgent = append(urgent, g.Rows...)
		}
	}
	n.Verdict = n.judge(urgent)
	if len(n.Groups)+n.Dead+len(n.Proposals)+n.More == 0 && cmp.Or(s.Err, s.OthersErr, s.UnsentErr) == nil {
		n.Work = &workPage{}
		c.fillWork(n.Work, c.readWork(ctx, s.tried), nowRows)
	}
	return page{template: "now", Title: n.Verdict.Text, Data: n}, nil
}

// groupRows puts the most harmful cause first.
func (c *Console) groupRows(rows []row) (groups []group) {
	unread := group{label: label{"Could not be read", toneBad}, Urgent: true}
	byCause := make(map[admin.Cause][]row)
	for _, r := range rows {
		if r.Err != nil {
			unread.Rows = append(unread.Rows, r)
			continue
		}
		cause := c.client.Advise(r.Record).Cause
		byCause[cause] = append(byCause[cause], r)
	}
	if unread.Rows != nil {
		groups = append(groups, unread)
	}
	for _, cause := range slices.Sorted(maps.Keys(byCause)) {
		groups = append(groups, c.splitByChoices(cause, byCause[cause])...)
	}
	return groups
}

// splitByChoices makes sure that a group's buttons are true of each of its rows.
func (c *Console) splitByChoices(cause admin.Cause, rows []row) (groups []group) {
	for _, r := range rows {
		g := group{Hint: hintFor(cause), Urgent: cause.NeedsPerson()}
		g.Text = c.statusLabel(r.Record).Text
		if g.Urgent {
			step, _ := r.Interrupted()
			g.Tone = toneWarn
			g.Step = step.Name
			g.Choices = c.client.Advise(r.Record).Choices
			g.HalfDone = r.HalfDone() && cause == admin.CauseExhausted // Its choices set such a row apart.
		}
		i := slices.IndexFunc(groups, func(h group) bool {
			return h.Text == g.Text && h.Step == g.Step && slices.Equal(h.Choices, g.Choices)
		})
		if i < 0 {
			i = len(groups)
			groups = append(groups, g)
		}
		groups[i].Rows = append(groups[i].Rows, r)
	}
	return groups
}

// judge gives the all-clear only if the console could see everything.
func (n nowPage) judge(urgent []row) verdict {
	uncounted := func(q queueState) bool { return q.Err != nil || q.Dead < 0 }
	stalled := func(q queueState) bool { return q.Waiting != 0 && q.InFlight == 0 }
	unwatched := func(q queueState) bool { return q.Waiting != 0 && q.InFlight < 0 }
	switch {
	case n.Err != nil:
		return verdict{toneBad, "Cannot tell what needs you", "The console could not read the attention list."}
	case n.More > 0:
		text := counted(len(n.waiting), "operation") + " are waiting"
		if n.partial {
			text = "At least " + text
		}
		oldest := slices.MinFunc(n.waiting, func(a, b store.Record) int {
			return a.Attention.At.Compare(b.Attention.At)
		})
		return verdict{toneWarn, text, waited(oldest)}
	case len(urgent) > 0:
		oldest := slices.MinFunc(urgent, func(a, b row) int { return a.Attention.At.Compare(b.Attention.At) })
		return verdict{toneWarn, needYou(len(urgent), "operation"), waited(oldest.Record)}
	case n.OthersErr != nil:
		return verdict{toneBad, "Cannot tell what needs you", "The console read only a part of the attention list."}
	case len(n.Proposals) > 0:
		return verdict{toneWarn, needYou(len(n.Proposals), "proposal"), "A second person must agree."}
	case n.Dead > 0:
		return verdict{toneWarn, needYou(n.Dead, "dead letter"), "No operation waits for a decision."}
	case n.UnsentErr != nil:
		return verdict{toneBad, "Cannot count the unsent messages", "No operation waits for a decision."}
	case n.partial:
		return verdict{toneBad, "Cannot count the unsent messages", "There are too many. Check that a relay runs."}
	case slices.ContainsFunc(n.Queues, uncounted):
		return verdict{toneBad, "Cannot count the dead letters", "No operation waits for a decision."}
	case slices.ContainsFunc(n.Queues, stalled):
		return verdict{toneWarn, "Messages wait, but none is in flight", "If this lasts, check that your workers run."}
	case slices.ContainsFunc(n.Queues, unwatched):
		return verdict{toneGood, "No operation needs you", "This console cannot tell whether workers run."}
	case len(n.Queues) == 0:
		return verdict{toneGood, "No operation needs you", "This console does not watch queues or dead letters."}
	}
	return verdict{toneGood, "Nothing needs you", "No operation waits for a decision, and there are no dead letters."}
}

func needYou(n int, noun string) string {
	if n == 1 {
		return counted(n, noun) + " needs you"
	}
	return counted(n, noun) + " need you"
}

func waited(oldest store.Record) string {
	return "The oldest has waited " + span(time.Since(oldest.Attention.At)) + "."
}

// A bar is one column of the histogram, in the units of its SVG.
type bar struct {
	Name                string
	Count, X, Y, Height int
}

// histogram shows how long the listed operations have waited.
func histogram(waiting []store.Record) []bar {
	const pitch, height = 47, 48
	if len(waiting) == 0 {
		return nil
	}
	bars := []bar{{Name: "<5m"}, {Name: "<15m"}, {Name: "<1h"}, {Name: "<6h"}, {Name: "<1d"}, {Name: "older"}}
	bounds := []time.Duration{5 * time.Minute, 15 * time.Minute, time.Hour, 6 * time.Hour, 24 * time.Hour}
	most := 0
	for i := range waiting {
		at, _ := slices.BinarySearch(bounds, time.Since(waiting[i].Attention.At))
		bars[at].Count++
		most = max(most, bars[at].Count)
	}
	for i := range bars {
		b := &bars[i]
		b.Height = max(2, height*b.Count/most)
		b.X = i * pitch
		b.Y = -b.Height
	}
	return bars
}

// A trend shows how the length of the attention list has moved. Its points lie in a square of 100 units.
type trend struct {
	Stretches []stretch
	Since     time.Time
	From, To  int
}

// A stretch is a line through samples without a gap.
// The console takes no sample while nobody watches, or while a look fails.
type stretch struct {
	Points             string
	Left, Right, Width int
}

func trendOf(samples []sample) *trend {
	most := 0
	for _, s := range samples {
		most = max(most, s.waiting)
	}
	if len(samples) < 2 || most == 0 {
		return nil
	}
	const shortestGap = 3 * lookEvery
	const loneWidth = 3 // A lone sample is a narrow column.
	first, last := samples[0], samples[len(samples)-1]
	t := &trend{Since: first.at, From: first.waiting, To: last.waiting}
	for i, s := range samples {
		x, y := percent(first.at, s.at, last.at), 100-100*s.waiting/most
		if i == 0 || s.at.Sub(samples[i-1].at) > shortestGap {
			left := x - loneWidth
			t.Stretches = append(t.Stretches, stretch{Points: fmt.Sprintf("%d,%d ", left, y), Left: left})
		}
		r := &t.Stretches[len(t.Stretches)-1]
		r.Points += fmt.Sprintf("%d,%d ", x, y)
		r.Right = x
		r.Width = x - r.Left
	}
	return t
}

// percent says where at lies between from and to.
func percent(from, at, to time.Time) int {
	return int(min(100, max(0, 100*float64(at.Sub(from))/float64(max(1, to.Sub(from))))))
}
