package observe

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/claimonce/claimonce/consumer/deadletter"
)

// MissingKeyRatio is the share of deliveries without a key, from 0 to 1.
func (c Counts) MissingKeyRatio() float64 {
	return ratio(c.Refused[deadletter.MissingKey], c.Received-c.PathChecks)
}

// ReplayRatio is the share of claims that found a stored result.
func (c Counts) ReplayRatio() float64 { return ratio(c.Replayed, c.claims()) }

// BusyRatio is the share of claims that found another run in progress.
func (c Counts) BusyRatio() float64 { return ratio(c.Busy, c.claims()) }

// MismatchRatio is the share of claims whose key was used for another request.
func (c Counts) MismatchRatio() float64 { return ratio(c.Mismatched, c.claims()) }

func (c Counts) claims() int64 {
	return c.Claimed + c.Replayed + c.Failed + c.Busy + c.Pending + c.Exhausted + c.Mismatched
}

func ratio(part, whole int64) float64 { return float64(part) / float64(max(whole, 1)) }

// String returns a report of several lines. docs/adopting.md explains them.
func (c Counts) String() string {
	var r report
	r.section("deliveries %d\n", c.Received)
	r.lines("", map[string]int64{
		"acked": c.Acked, "nacked": c.Nacked, "abandoned": c.Abandoned, "handed back unseen": c.HandedBack,
		"handler ran": c.Ran, "handler panicked": c.Panicked, "outgoing messages sent": c.Sent,
		"outgoing messages failed": c.Unsent, "slowed down by the key limit": c.Limited, "path checks": c.PathChecks,
	})
	r.lines("dead letter: ", c.DeadLettered)
	r.section("claims answered %d\n", c.claims())
	r.lines("", map[string]int64{
		"claimed": c.Claimed, "replayed": c.Replayed, "failed": c.Failed, "busy": c.Busy, "pending": c.Pending,
		"exhausted": c.Exhausted, "mismatched": c.Mismatched,
	})
	w, observed := c.WouldHave, c.WouldHave.Ran
	for _, n := range w.Withheld {
		observed += n
	}
	if observed > 0 {
		r.section("of %d observed deliveries, the usual mode would have\n", observed)
		r.lines("", map[string]int64{
			"run the handler": w.Ran, "waited for the store": w.Waited,
			"acked": w.Acked, "nacked": w.Nacked, "abandoned": w.Abandoned,
		})
		r.lines("withheld: ", w.Withheld)
		r.lines("dead-lettered: ", w.DeadLettered)
	}
	return r.text.String()
}

type report struct {
	text  strings.Builder
	total int64
}

func (r *report) section(format string, total int64) {
	r.total = total
	fmt.Fprintf(&r.text, format, total)
}

func (r *report) lines(prefix string, counts map[string]int64) {
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		if n := counts[name]; n > 0 {
			fmt.Fprintf(&r.text, "  %-42s %9d  %5.1f %%\n", prefix+name, n, 100*ratio(n, r.total))
		}
	}
}
