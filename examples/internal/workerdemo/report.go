package workerdemo

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/examples/internal/workerdemo/bank"
	"github.com/claimonce/claimonce/queue"
)

// progressTracker counts the consumer's events and detects the end of the run.
type progressTracker struct {
	out     *display
	runName string // suffix of this run's keys; the queue may also hold messages from other runs

	mu        sync.Mutex
	counts    progressCounts
	keys      map[dedupe.Key]bool
	unsent    int                       // number of input requests not yet sent
	sent      []string                  // IDs of this run's messages
	waiting   map[string]bool           // sent, but not finished
	finished  map[string]consumer.Event // by message ID; may include IDs that are not in sent yet
	completed map[dedupe.Key]bool       // operations completed by this run rather than an earlier one
	unknown   map[dedupe.Key]bool
	sending   bool
	done      chan struct{}
	isDone    bool
}

type progressCounts struct {
	deliveries, runs, replayed, keyReuses, deadLettered int
}

func newProgressTracker(runName string, total int, out *display) *progressTracker {
	return &progressTracker{
		out: out, runName: runName, unsent: total, sending: true, done: make(chan struct{}),
		keys: map[dedupe.Key]bool{}, unknown: map[dedupe.Key]bool{}, completed: map[dedupe.Key]bool{},
		waiting: map[string]bool{}, finished: map[string]consumer.Event{},
	}
}

// onDelivery updates the counts when a delivery finishes.
func (t *progressTracker) onDelivery(e consumer.Event) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.counts.deliveries++
	if e.Ran {
		t.counts.runs++
	}
	if e.Skipped && e.Outcome == outcome.Skipped {
		t.counts.replayed++
	}
	if e.Outcome == outcome.KeyReuse {
		t.counts.keyReuses++
	}
	final := e.Disposition == queue.Acked && e.Err == nil
	if e.Disposition == queue.DeadLettered {
		t.counts.deadLettered++
		final = true
	}
	if e.Outcome != 0 && strings.HasSuffix(e.Key.ID, "-"+t.runName) {
		t.keys[e.Key] = true
	}
	if final {
		t.finished[e.MessageID] = e
		delete(t.waiting, e.MessageID)
	}
	t.updateProgressLocked()
}

// onTransition tracks which operations have completed and which have an unknown outcome.
func (t *progressTracker) onTransition(tr dedupe.Transition) {
	if tr.Err != nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if tr.To == dedupe.StateCompleted && tr.From != tr.To {
		t.completed[tr.Key] = true
	}
	if tr.To == dedupe.StateUnknown {
		t.unknown[tr.Key] = true
	} else {
		delete(t.unknown, tr.Key)
	}
	t.updateProgressLocked()
}

func (t *progressTracker) markSent(ids []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.unsent -= len(ids)
	t.sent = append(t.sent, ids...)
	for _, id := range ids {
		if _, finished := t.finished[id]; !finished {
			t.waiting[id] = true
		}
	}
}

func (t *progressTracker) markAllSent() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.sending = false
	t.updateProgressLocked()
}

// updateProgressLocked refreshes the progress line and closes done once every message has finished. The caller must
// hold mu.
func (t *progressTracker) updateProgressLocked() {
	t.out.setProgress(len(t.sent)-len(t.waiting), len(t.unknown))
	if !t.isDone && !t.sending && len(t.waiting) == 0 {
		t.isDone = true
		close(t.done)
	}
}

func (t *progressTracker) snapshot() (c progressCounts, keys []dedupe.Key, waiting int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.counts, slices.Collect(maps.Keys(t.keys)), len(t.waiting)
}

// totals counts each input message once, by its final outcome. Messages left over from other runs are not counted.
func (t *progressTracker) totals() messageTotals {
	t.mu.Lock()
	defer t.mu.Unlock()
	m := messageTotals{input: len(t.sent) + t.unsent, unfinished: t.unsent, deadLetters: map[string]int{}}
	// Count one message per completed key as paid. Event.Ran cannot identify the original message, because after a lost
	// response every copy is eventually skipped.
	uncounted := maps.Clone(t.completed)
	for _, id := range t.sent {
		e, finished := t.finished[id]
		switch {
		case !finished:
			m.unfinished++
		case e.Disposition == queue.DeadLettered:
			m.deadLetters[explainDeadLetter(e.Reason)]++
		case uncounted[e.Key]:
			delete(uncounted, e.Key)
			m.paid++
		default:
			m.duplicates++
		}
	}
	return m
}

// runSummary compares the records with the provider's journal.
type runSummary struct {
	Operations    int     `json:"operations"`
	Failed        int     `json:"failed"`
	Deliveries    int     `json:"deliveries"`
	HandlerRuns   int     `json:"handler_runs"`
	Effects       int     `json:"effects"`
	DoubleEffects int     `json:"double_effects"`
	Skipped       int     `json:"skipped"`
	Mismatched    int     `json:"mismatched"`
	DeadLettered  int     `json:"dead_lettered"`
	Unknown       int     `json:"unknown"`
	InFlight      int     `json:"in_flight"`
	Seconds       float64 `json:"seconds"`

	messages messageTotals
}

// summarize reads every record from the store, so that the result does not depend on the worker's own counts.
func summarize(
	ctx context.Context, client *dedupe.Client, tracker *progressTracker, provider *bank.Bank,
) (runSummary, error) {
	c, keys, waiting := tracker.snapshot()
	s := runSummary{
		Deliveries: c.deliveries, HandlerRuns: c.runs, Skipped: c.replayed, Mismatched: c.keyReuses,
		DeadLettered: c.deadLettered, InFlight: waiting, messages: tracker.totals(),
	}
	ids := map[string]bool{}
	for _, key := range keys {
		ids[key.StoreID()] = true
		status, err := dedupe.StatusOf[any](ctx, client, key)
		if err != nil {
			return s, err
		}
		switch status.State {
		case dedupe.StateCompleted:
			s.Operations++
		case dedupe.StateFailed, dedupe.StateTerminated, dedupe.StatePartial, dedupe.StateDeclined:
			s.Failed++
		case dedupe.StateUnknown:
			s.Unknown++
		case dedupe.StateInProgress:
			s.InFlight++
		case dedupe.StateNotSeen, dedupe.StateRetryable, dedupe.StateExhausted, dedupe.StateEnqueued:
		}
	}
	s.Effects, s.DoubleEffects = provider.CountRefundsAndDuplicates(ids)
	return s, nil
}

// print writes the summary to w. It returns an error unless every refund took effect exactly once.
func (s runSummary) print(w io.Writer, asJSON bool) error {
	if asJSON {
		line, err := json.Marshal(s)
		if err != nil {
			return err
		}
		fmt.Fprintf(w, "%s\n", line)
	} else {
		s.printTable(w)
	}
	if !s.isConsistent() {
		return fmt.Errorf("not every refund took effect once: "+
			"%d effects for %d completed operations, %d paid twice, %d unknown, %d in flight",
			s.Effects, s.Operations, s.DoubleEffects, s.Unknown, s.InFlight)
	}
	return nil
}

// isConsistent reports whether the records agree with the journal, and nothing is unresolved.
func (s runSummary) isConsistent() bool {
	return s.DoubleEffects == 0 && s.Effects == s.Operations && s.InFlight == 0 && s.Unknown == 0
}

func (s runSummary) printTable(w io.Writer) {
	fmt.Fprintf(w, "\nTotals after %.0f seconds:\n", s.Seconds)
	s.messages.print(w)
	fmt.Fprintf(w, "\nThe store has %d completed refunds", s.Operations)
	if earlier := s.Operations - s.messages.paid; earlier > 0 && s.isConsistent() {
		fmt.Fprintf(w, " (%d from earlier runs)", earlier)
	}
	fmt.Fprintf(w, ", and the bank's own journal has %d.\n", s.Effects)
	fmt.Fprintf(w, "Paid twice: %d. Outcome still unknown: %d.\n", s.DoubleEffects, s.Unknown)
}
