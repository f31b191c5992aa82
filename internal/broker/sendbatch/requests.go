package sendbatch

import (
	"errors"
	"slices"
	"sync"
)

// An Item is a message in its broker's form.
type Item[T any] struct {
	To    string
	Group string // the items of a group are sent in order; empty if the order doesn't matter
	Size  int
	Value T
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
}

// SendAll sends items, and returns the distinct errors. Destinations don't wait for each other.
//
// An item is sent only after the previous one of its group has been accepted, because a broker may accept one part of a
// request and reject another. Nothing more is sent to a destination once a request has failed as a whole, so that a
// long list does not wait for a timeout in each request.
func (b Broker[T]) SendAll(items []Item[T]) error {
	var destinations []*destination[T]
	for i := range items {
		at := slices.IndexFunc(destinations, func(d *destination[T]) bool { return d.name == items[i].To })
		if at < 0 {
			at = len(destinations)
			destinations = append(destinations, &destination[T]{Broker: b, name: items[i].To})
		}
		destinations[at].add(&items[i])
	}
	errs := make([]error, len(destinations))
	inParallel(len(destinations), func(i int) { errs[i] = destinations[i].send() })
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
	errs         []error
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

func (d *destination[T]) send() error {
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
	return errors.Join(d.errs...)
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

// maxErrors limits the errors of a destination, because each may have its own request ID.
const maxErrors = 5

func (d *destination[T]) noteResults(request []*Item[T], errs []error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.stopped = d.stopped || !slices.Contains(errs, nil)
	for i, err := range errs {
		if err == nil {
			continue
		}
		if request[i].Group != "" {
			d.failedGroups[request[i].Group] = true
		}
		isSame := func(other error) bool { return other.Error() == err.Error() }
		if len(d.errs) < maxErrors && !slices.ContainsFunc(d.errs, isSame) {
			d.errs = append(d.errs, err)
		}
	}
}
