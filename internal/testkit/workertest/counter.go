package workertest

import (
	"context"
	"sync"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/queue"
)

// An EventCounter tallies the events emitted by one worker.
type EventCounter struct {
	mu     sync.Mutex
	events []consumer.Event
}

// DeliveryOutcomeCounts holds the number of deliveries with each outcome. Each redelivery is counted separately.
type DeliveryOutcomeCounts struct {
	Nacked, Ran, Panicked, Requeued, TooOld, RateLimited, OutboxSent, OutboxFailed int

	Outcomes              map[outcome.Outcome]int
	DeadLettered, Invalid map[string]int // by reason
}

// Observe records an event.
func (c *EventCounter) Observe(_ context.Context, e consumer.Event) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.events = append(c.events, e)
}

// Counts returns the totals for the events observed so far.
func (c *EventCounter) Counts() DeliveryOutcomeCounts {
	c.mu.Lock()
	defer c.mu.Unlock()
	n := DeliveryOutcomeCounts{
		Outcomes: make(map[outcome.Outcome]int), DeadLettered: map[string]int{}, Invalid: map[string]int{},
	}
	for _, e := range c.events {
		for sum, happened := range map[*int]bool{
			&n.Nacked: e.Disposition == queue.Nacked, &n.Ran: e.Ran, &n.Panicked: e.Panicked, &n.TooOld: e.TooOld,
			&n.Requeued: e.Requeued, &n.RateLimited: e.RateLimited, &n.OutboxFailed: e.OutboxFailed,
		} {
			if happened {
				*sum++
			}
		}
		n.OutboxSent += e.OutboxSent
		n.Outcomes[e.Outcome]++
		if e.Disposition == queue.DeadLettered {
			n.DeadLettered[e.Reason]++
		}
		if e.InvalidReason != "" {
			n.Invalid[e.InvalidReason]++
		}
	}
	return n
}
