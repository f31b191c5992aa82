package simulation_test

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"
)

// history is what happened, for whoever has to understand it.
type history struct {
	began time.Time

	mu    sync.Mutex
	lines []line
	wrong []line // what must not have happened
	tally tally
}

// tally is what a storm was made of.
type tally struct{ asked, runs, troubles, deaths, pauses, clocks int }

func (t *tally) add(o tally) {
	t.asked += o.asked
	t.runs += o.runs
	t.troubles += o.troubles
	t.deaths += o.deaths
	t.pauses += o.pauses
	t.clocks += o.clocks
}

func (h *history) count(n tally) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.tally.add(n)
}

// A line is of an operation, or of no one.
type line struct {
	at             time.Duration
	who, key, text string
}

func (h *history) note(who, key, format string, args ...any) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.lines = append(h.lines, line{time.Since(h.began), who, key, fmt.Sprintf(format, args...)})
}

// complain notes something that must not have happened.
func (h *history) complain(key, format string, args ...any) {
	h.mu.Lock()
	defer h.mu.Unlock()
	l := line{time.Since(h.began), "WRONG", key, fmt.Sprintf(format, args...)}
	h.lines, h.wrong = append(h.lines, l), append(h.wrong, l)
}

// failed: nothing that happens from now on matters.
func (h *history) failed() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.wrong) > 0
}

// complaints are all, in a text each.
func (h *history) complaints() (all []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, l := range h.wrong {
		all = append(all, strings.TrimSpace(l.key+" "+l.text))
	}
	return all
}

// of tells what concerns the operations of which something is wrong, or everything.
func (h *history) of(everything bool) string {
	h.mu.Lock()
	defer h.mu.Unlock()
	var b strings.Builder
	for _, l := range h.lines {
		concerns := func(w line) bool { return w.key == l.key || w.key == "" }
		if everything || l.key == "" || slices.ContainsFunc(h.wrong, concerns) {
			fmt.Fprintf(&b, "%12s  %-8s  %-5s  %s\n", l.at.Round(time.Millisecond), l.who, l.key, l.text)
		}
	}
	return b.String()
}
