package sendbatch

import (
	"errors"
	"slices"
	"sync"

	"github.com/claimonce/claimonce/store"
)

// An Item is a message in its broker's form.
type Item[T any] struct {
	To    string
	Group string // the items of a group are sent in order; empty if the order doesn't matter
	Size  int
	Value T

	index int // the message's position in its batch
}

// Limits describe the requests to one destination.
type Limits struct {
	Items, Bytes int // the most that one request may hold
	InFlight     int // how many requests may run at a time
}

// A Broker sends items of type T.
type Broker[T any] struct {
	Limits func(to string) Limits
	// Send makes one request, and returns each value's result. It is called concurrently.
	Send func(to string, values []T) []error
	// IsRejection reports whether an error from Send is about its message, rather than the request or the destination.
	IsRejection func(error) bool
}

// SendAll sends items, which hold the messages of batch in the same order. It returns the distinct errors, and names
// the messages that were rejected. Destinations don't wait for each other.
//
// An item is sent only after the previous one of its group has been accepted, because a broker may accept one part of a
// request and reject another. Nothing more is sent to a destination once a request has failed as a whole, so that a
// long list does not wait for a timeout in each request.
func (b Broker[T]) SendAll(batch store.OutboxBatch, items []Item[T]) error {
	var destinations []*destination[T]
	for i := range items {
		at := slices.IndexFunc(destinations, func(d *destination[T]) bool { return d.name == items[i].To })
		if at < 0 {
			at = len(destinations)
			firstRound := make([]*Item[T], 0, len(items)-i) // Usually, it holds all the items.
			destinations = append(destinations,
				&destination[T]{Broker: b, name: items[i].To, rounds: [][]*Item[T]{firstRound}})
		}
		items[i].index = i
		destinations[at].add(&items[i])
	}
	errs := make([]error, len(destinations))
	inParallel(len(destinations), func(i int) {
		destinations[i].send()
		errs[i] = destinations[i].failures.join(batch)
	})
	return errors.Join(errs...)
}

// inParallel calls f with each number below n, and waits for the calls. A single call needs no goroutine.
func inParallel(n int, f func(i int)) {
	var wg sync.WaitGroup
	defer wg.Wait()
	for i := 1; i < n; i++ {
		wg.Go(func() { f(i) })
	}
	if n > 0 {
		f(0)
	}
}

// A destination holds the items for one queue or topic.
type destination[T any] struct {
	Broker[T]

	name       string
	rounds     [][]*Item[T] // rounds[n] has each group's nth item
	groupSizes map[string]int

	mu           sync.Mutex // guards the fields below
	pending      []*Item[T] // what is left of the current round
	failedGroups map[string]bool
	stopped      bool
	failures     failures
}

func (d *destination[T]) add(item *Item[T]) {
	round := d.groupSizes[item.Group]
	if item.Group != "" {
		if d.groupSizes == nil {
			d.groupSizes, d.failedGroups = map[string]int{}, map[string]bool{}
		}
		d.groupSizes[item.Group]++
	}
	if round == len(d.rounds) {
		d.rounds = append(d.rounds, nil)
	}
	d.rounds[round] = append(d.rounds[round], item)
}

func (d *destination[T]) send() {
	limits := d.Limits(d.name)
	for _, round := range d.rounds {
		d.pending = slices.DeleteFunc(round, func(item *Item[T]) bool { return d.failedGroups[item.Group] })
		fewestRequests := (len(d.pending) + limits.Items - 1) / limits.Items
		inParallel(min(limits.InFlight, fewestRequests), func(int) {
			for request := d.takeRequest(limits); len(request) > 0; request = d.takeRequest(limits) {
				values := make([]T, len(request))
				for i, item := range request {
					values[i] = item.Value
				}
				d.noteResults(request, d.Send(d.name, values))
			}
		})
	}
}

// takeRequest removes as many pending items as fit into a request, and at least one.
func (d *destination[T]) takeRequest(limits Limits) (request []*Item[T]) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.stopped {
		return nil
	}
	n := 0
	for size := 0; n < min(len(d.pending), limits.Items); n++ {
		size += d.pending[n].Size
		if n > 0 && size > limits.Bytes {
			break
		}
	}
	request, d.pending = d.pending[:n], d.pending[n:]
	return request
}

// maxRejections stops the sending to a destination that seems to reject everything.
const maxRejections = 100

func (d *destination[T]) noteResults(request []*Item[T], errs []error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	failedAsAWhole := true
	for i, err := range errs {
		switch {
		case err == nil:
			failedAsAWhole = false
			continue
		case d.IsRejection(err):
			failedAsAWhole = false
			d.failures.addRejection(request[i].index, err)
		default:
			d.failures.add(err)
		}
		if request[i].Group != "" {
			d.failedGroups[request[i].Group] = true
		}
	}
	d.stopped = d.stopped || failedAsAWhole || len(d.failures.rejections) >= maxRejections
}
