package observe

import (
	"context"
	"maps"
	"sync"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
)

// A Tally adds up a consumer's events, in either mode. Its zero value is ready, and it is safe for concurrent use.
// For metrics in production, use package telemetry.
type Tally struct {
	mu sync.Mutex
	n  Counts
}

// Counts are numbers of ended deliveries. A message that comes back is counted each time.
type Counts struct {
	Received, Acked, Nacked, Abandoned int64
	DeadLettered, Refused              map[string]int64 // by reason
	// These count the answers to claims.
	Claimed, Replayed, Failed, Busy, Pending, Exhausted, Mismatched int64
	// These add up the fields of [consumer.Event] with the same names.
	Ran, Panicked, HandedBack, TooOld, Limited, PathChecks, Sent, Unsent int64

	WouldHave WouldHave
}

// WouldHave counts the verdicts of observe-only mode.
type WouldHave struct {
	Acked, Nacked, Abandoned int64
	Waited                   int64            // The store did not answer in time.
	Ran                      int64            // The handler would have run.
	DeadLettered, Withheld   map[string]int64 // by reason; withheld means that the handler would not have run
}

// Observe counts one event. Use it as [consumer.Config].Observe.
func (t *Tally) Observe(_ context.Context, e consumer.Event) {
	t.mu.Lock()
	defer t.mu.Unlock()
	n := &t.n
	n.Received++
	n.Sent += int64(e.Sent)
	count(&n.Acked, e.Disposition == queue.Acked)
	count(&n.Nacked, e.Disposition == queue.Nacked)
	count(&n.Abandoned, e.Disposition == queue.Abandoned)
	countBy(&n.DeadLettered, e.Reason, e.Disposition == queue.DeadLettered)
	countBy(&n.Refused, e.Refused, e.Refused != "")
	count(&n.Claimed, e.Outcome == dedupe.OutcomeClaimed)
	count(&n.Replayed, e.Outcome == dedupe.OutcomeReplay)
	count(&n.Failed, e.Outcome == dedupe.OutcomeFailed)
	count(&n.Busy, e.Outcome == dedupe.OutcomeBusy)
	count(&n.Pending, e.Outcome == dedupe.OutcomePending)
	count(&n.Exhausted, e.Outcome == dedupe.OutcomeExhausted)
	count(&n.Mismatched, e.Outcome == dedupe.OutcomeMismatch)
	count(&n.Ran, e.Ran)
	count(&n.Panicked, e.Panicked)
	count(&n.HandedBack, e.HandedBack)
	count(&n.TooOld, e.TooOld)
	count(&n.Limited, e.Limited)
	count(&n.PathChecks, e.PathCheck)
	count(&n.Unsent, e.Unsent)

	w, v := &n.WouldHave, e.WouldHave
	count(&w.Acked, v.Disposition == queue.Acked)
	count(&w.Nacked, v.Disposition == queue.Nacked)
	count(&w.Abandoned, v.Disposition == queue.Abandoned)
	count(&w.Waited, v.Reason == StoreUnavailable)
	count(&w.Ran, v.Runs)
	countBy(&w.DeadLettered, v.Reason, v.Disposition == queue.DeadLettered)
	countBy(&w.Withheld, v.Reason, !v.Runs && v.Reason != "")
}

// Counts returns a snapshot.
func (t *Tally) Counts() Counts {
	t.mu.Lock()
	defer t.mu.Unlock()
	n := t.n
	n.DeadLettered, n.Refused = maps.Clone(n.DeadLettered), maps.Clone(n.Refused)
	w := &n.WouldHave
	w.DeadLettered, w.Withheld = maps.Clone(w.DeadLettered), maps.Clone(w.Withheld)
	return n
}

func count(n *int64, happened bool) {
	if happened {
		*n++
	}
}

func countBy(m *map[string]int64, reason string, happened bool) {
	if !happened {
		return
	}
	if *m == nil {
		*m = map[string]int64{}
	}
	(*m)[reason]++
}
