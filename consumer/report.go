package consumer

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/claimonce/claimonce/dedupe/reconcile"
)

// String is a report for people, some lines long: what became of the deliveries and, of a consumer in observe-only mode, what
// would have been refused.
func (c Counts) String() string {
	var b strings.Builder
	line := func(name string, n, of int64) {
		fmt.Fprintf(&b, "  %-42s %9d", name, n)
		if of > 0 {
			fmt.Fprintf(&b, "  %5.1f %%", 100*ratio(n, of))
		}
		b.WriteByte('\n')
	}
	byReason := func(prefix string, m map[string]int64, of int64) {
		for _, reason := range slices.Sorted(maps.Keys(m)) {
			line(prefix+reason, m[reason], of)
		}
	}
	fmt.Fprintf(&b, "deliveries %d\n", c.Received)
	for _, p := range []figure{
		{"acked", c.Acked},
		{"nacked", c.Nacked},
		{"handed back unseen", c.HandedBack},
		{"abandoned", c.Left},
		{"handler ran", c.Ran},
		{"handler panicked", c.Panicked},
		{"outgoing messages sent", c.Sent},
		{"back since they could not be sent", c.Unsent},
		{"slowed down by the key limit", c.Limited},
		{"path checks", c.PathChecks},
	} {
		line(p.name, p.n, c.Received)
	}
	byReason("dead letter: ", c.DeadLettered, c.Received)
	fmt.Fprintf(&b, "claims answered %d\n", c.claims())
	for _, p := range []figure{
		{"claimed", c.Claimed},
		{"replayed", c.Replayed},
		{"failed", c.Failed},
		{"busy", c.Busy},
		{"pending", c.Pending},
		{"exhausted", c.Exhausted},
		{"mismatched", c.Mismatched},
	} {
		line(p.name, p.n, c.claims())
	}
	reportReconciled(&b, c.Reconciled, line)
	w := c.WouldHave
	if watched := w.total(); watched > 0 {
		fmt.Fprintf(&b, "the usual mode would have, of %d that were observed only\n", watched)
		line("run the handler", w.Ran, watched)
		byReason("withheld: ", w.Withheld, watched)
		line("acked", w.Acked, watched)
		line("nacked", w.Nacked, watched)
		line("abandoned", w.Left, watched)
		line("waited for the store", w.Waited, watched)
		byReason("dead-lettered: ", w.DeadLettered, watched)
	}
	return b.String()
}

type figure struct {
	name string
	n    int64
}

func (w WouldHave) total() int64 {
	n := w.Ran
	for _, m := range w.Withheld {
		n += m
	}
	return n
}

func reportReconciled(b *strings.Builder, n reconcile.Counts, line func(name string, n, of int64)) {
	if n == (reconcile.Counts{}) {
		return
	}
	b.WriteString("the reconciler\n")
	for _, p := range []figure{
		{"settled: completed", n.Completed},
		{"settled: released, to run again", n.Released},
		{"settled: failed", n.Failed},
		{"settled: the handler had returned", n.Returned},
		{"asked, still unknown", n.StillUnknown},
		{"asked, without an answer in time", n.Hung},
		{"answers thrown away", n.Discarded},
		{"left to people after the last question", n.GivenUp},
		{"listed, since nobody came to run them", n.Listed},
		{"operations whose messages it sent", n.Dispatched},
		{"operations whose messages it could not", n.NotSent},
		{"failures of the store", n.Errors},
	} {
		line(p.name, p.n, 0)
	}
}
