package workertest

import (
	"context"
	"sync"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
)

// A Tally adds up the events of one worker.
type Tally struct {
	mu     sync.Mutex
	events []consumer.Event
}

// Counts are numbers of deliveries. A message that comes back is counted each time.
type Counts struct {
	Nacked, Ran, Panicked, HandedBack, TooOld, Limited, PathChecks, Sent, Unsent int

	Outcomes              map[dedupe.Outcome]int
	DeadLettered, Invalid map[string]int // by reason
}

// Observe records an event.
func (t *Tally) Observe(_ context.Context, e consumer.Event) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.events = append(t.events, e)
}

// Counts adds up the events so far.
func (t *Tally) Counts() Counts {
	t.mu.Lock()
	defer t.mu.Unlock()
	n := Counts{Outcomes: make(map[dedupe.Outcome]int), DeadLettered: map[string]int{}, Invalid: map[string]int{}}
	for _, e := range t.events {
		for sum, happened := range map[*int]bool{
			&n.Nacked: e.Disposition == queue.Nacked, &n.Ran: e.Ran, &n.Panicked: e.Panicked, &n.TooOld: e.TooOld,
			&n.HandedBack: e.HandedBack, &n.Limited: e.Limited, &n.PathChecks: e.PathCheck, &n.Unsent: e.Unsent,
		} {
			if happened {
				*sum++
			}
		}
		n.Sent += e.Sent
		n.Outcomes[e.Outcome]++
		if e.Disposition == queue.DeadLettered {
			n.DeadLettered[e.Reason]++
		}
		if e.Invalid != "" {
			n.Invalid[e.Invalid]++
		}
	}
	return n
}
