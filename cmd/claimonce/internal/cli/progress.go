package cli

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/schollz/progressbar/v3"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/cmdflag"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/termtext"
	"github.com/claimonce/claimonce/internal/redrive"
	"github.com/claimonce/claimonce/internal/tablescan"
	"github.com/claimonce/claimonce/internal/triage"
)

// A progressMeter shows a progress bar if standard error is a terminal. Otherwise it logs a line each minute.
//
// Invariant: a meter draws only during a call to update or finish, so it never overwrites a later prompt.
type progressMeter struct {
	*Terminal

	label    string
	loggedAt time.Time

	bar                *progressbar.ProgressBar // nil before the first update and after finish
	barCount, barTotal int64
	drawnAt            time.Time
}

func (t *Terminal) newProgressMeter(label string) *progressMeter {
	return &progressMeter{Terminal: t, label: label, loggedAt: time.Now()}
}

// update displays the current progress. A total of 0 means that the total is unknown.
func (m *progressMeter) update(count, total int64, remaining time.Duration) {
	known := total > 0 && count <= total // The table's item count can be hours out of date.
	timeLeft := ""
	if known {
		timeLeft = ", about " + termtext.Duration(remaining) + " left"
	} else {
		total = -1 // A total of -1 makes progressbar show a spinner.
	}
	switch {
	case m.screen != nil && !m.JSON:
		m.draw(count, total, m.label+timeLeft)
	case time.Since(m.loggedAt) >= time.Minute:
		m.loggedAt = time.Now()
		fmt.Fprintf(m.Stderr, "%d %s so far%s\n", count, m.label, timeLeft)
	}
}

// draw updates the bar, at most ten times a second. The library's own throttle would drop the last count.
func (m *progressMeter) draw(count, total int64, description string) {
	if total != m.barTotal {
		m.finish()
	}
	if m.bar == nil {
		m.barTotal = total
		m.bar = progressbar.NewOptions64(total, progressbar.OptionSetWriter(barWriter{m.screen}),
			progressbar.OptionSetPredictTime(false), // The built-in estimate is skewed when a run is resumed.
			// By default, a goroutine keeps animating the spinner, and erases whatever is printed next.
			progressbar.OptionSetSpinnerChangeInterval(0),
			progressbar.OptionShowCount(), progressbar.OptionSetWidth(20))
	}
	m.barCount = count
	if time.Since(m.drawnAt) >= time.Second/10 {
		m.drawnAt = time.Now()
		m.render(description)
	}
}

func (m *progressMeter) render(description string) {
	m.bar.Describe(description)
	_ = m.bar.Set64(m.barCount) // The progress bar is purely cosmetic.
}

// finish leaves the bar on a line of its own, with its last count. A later call to update starts a new bar.
func (m *progressMeter) finish() {
	if m.bar != nil {
		m.render(m.label)
		m.bar = nil
		m.screen.endBarLine()
	}
}

// StartProgress starts a progress meter whose estimate of the remaining time assumes a steady rate.
func (t *Terminal) StartProgress(label string, total int64) (advance func(n int), finish func()) {
	return t.newProgressMeter(label).start(total, 0)
}

// start counts from zero toward total, and shows nothing until the delay has passed.
func (m *progressMeter) start(total int64, delay time.Duration) (advance func(n int), finish func()) {
	start := time.Now()
	var count int64
	return func(n int) {
		count += int64(n)
		if elapsed := time.Since(start); elapsed >= delay {
			m.update(count, total, elapsed/time.Duration(max(count, 1))*time.Duration(total-count))
		}
	}, m.finish
}

// progressIfSlow returns a function like [Terminal.StartProgress] for stages that are usually quick, so it shows
// nothing for the first five seconds of each. The stages share a meter, so that several short ones don't add up to a
// long silence.
func (t *Terminal) progressIfSlow(ctx context.Context) triage.ProgressStarter {
	const delay = 5 * time.Second
	m := t.newProgressMeter("")
	return func(label string, total int64) (func(int), func()) {
		// An operator who sees no response to Ctrl-C presses it again, which kills the program.
		if ctx.Err() != nil && label == redrive.ProgressDeadLettersReleased {
			fmt.Fprintf(t.Stderr, "releasing %d dead letters; wait, or they stay hidden for up to 15 minutes\n", total)
		}
		m.label = label
		return m.start(total, delay)
	}
}

// ScanOptions returns scan options that report the scan's estimated time and cost, its progress, and any
// nonfatal errors.
func (t *Terminal) ScanOptions(rate cmdflag.ReadRate) (_ tablescan.Options, finish func()) {
	m := t.newProgressMeter("items read")
	var announce sync.Once
	var warnedAt time.Time
	show := func(p tablescan.Progress) {
		announce.Do(func() { t.printScanEstimate(p) })
		if p.Err != nil && time.Since(warnedAt) >= time.Minute {
			warnedAt = time.Now()
			t.Warn(p.Err)
		}
		m.update(p.Scanned, p.Total, p.TimeLeft)
	}
	return tablescan.Options{Rate: float64(rate), Progress: show}, m.finish
}

// printScanEstimate prints the expected duration and cost of a scan, unless both are negligible.
func (t *Terminal) printScanEstimate(p tablescan.Progress) {
	const cent = 0.01
	dollars := tablescan.CostInDollars(p.ReadUnitsLeft)
	if p.TimeLeft < time.Minute && dollars < cent {
		return
	}
	fmt.Fprintf(t.Stderr, "Scanning about %d items. Expected time: %s.", p.Total-p.Scanned,
		termtext.Duration(p.TimeLeft))
	if dollars > 0 {
		fmt.Fprintf(t.Stderr, " Cost: %.0f read units, about $%.2f on demand.", p.ReadUnitsLeft, dollars)
	}
	fmt.Fprintln(t.Stderr)
}

// BatchOptions returns options that limit a batch of total items to rate per second, and report its progress.
func (t *Terminal) BatchOptions(
	total int, label string, rate float64,
) (_ triage.RateAndProgressOptions, finish func()) {
	advance, finish := t.StartProgress(label, int64(total))
	return triage.RateAndProgressOptions{PerSecond: rate, Progress: func() { advance(1) }}, finish
}
