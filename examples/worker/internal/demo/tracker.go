package demo

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// tracker counts the consumer's events and detects the end of the run.
type tracker struct {
	show  *progress
	label string // ends this run's keys; a server may hold messages of other runs

	mu       sync.Mutex
	counts   counts
	keys     map[dedupe.Key]bool
	waiting  map[string]bool // sent, but not finished
	finished map[string]bool // A message can finish before the sender learns its id.
	unknown  map[dedupe.Key]bool
	sending  bool
	done     chan struct{}
	isDone   bool
}

type counts struct {
	deliveries, runs, replayed, mismatched, deadLettered int
}

func newTracker(label string, show *progress) *tracker {
	return &tracker{
		show: show, label: label, sending: true, done: make(chan struct{}),
		keys: map[dedupe.Key]bool{}, unknown: map[dedupe.Key]bool{},
		waiting: map[string]bool{}, finished: map[string]bool{},
	}
}

// delivery counts the end of one delivery.
func (t *tracker) delivery(_ context.Context, e consumer.Event) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.counts.deliveries++
	if e.Ran {
		t.counts.runs++
	}
	if e.Replayed && e.Outcome == dedupe.OutcomeReplay {
		t.counts.replayed++
	}
	if e.Outcome == dedupe.OutcomeMismatch {
		t.counts.mismatched++
	}
	final := e.Disposition == queue.Acked && e.Err == nil
	if e.Disposition == queue.DeadLettered {
		t.counts.deadLettered++
		final = true
	}
	if e.Outcome != 0 && strings.HasSuffix(e.Key.ID, "-"+t.label) {
		t.keys[e.Key] = true
	}
	if final {
		t.finished[e.MessageID] = true
		delete(t.waiting, e.MessageID)
	}
	t.progressed()
}

// transition counts the unknown operations for the progress bar.
func (t *tracker) transition(_ context.Context, o dedupe.Observation) {
	if o.Err != nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if o.To == store.StateUnknown {
		t.unknown[o.Key] = true
	} else {
		delete(t.unknown, o.Key)
	}
	t.progressed()
}

func (t *tracker) sent(ids []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, id := range ids {
		if !t.finished[id] {
			t.waiting[id] = true
		}
	}
}

func (t *tracker) allSent() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.sending = false
	t.progressed()
}

// progressed is called with mu held.
func (t *tracker) progressed() {
	t.show.set(len(t.finished), t.counts, len(t.unknown))
	if !t.isDone && !t.sending && len(t.waiting) == 0 {
		t.isDone = true
		close(t.done)
	}
}

func (t *tracker) snapshot() (c counts, keys []dedupe.Key, waiting int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.counts, slices.Collect(maps.Keys(t.keys)), len(t.waiting)
}
