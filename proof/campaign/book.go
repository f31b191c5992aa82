package main

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
)

// A book holds the workers' reports. A worker killed between a write and its report leaves a gap, so the book is no
// proof. The verdict uses the records and the provider's journal.
type book struct {
	mu         sync.Mutex
	deliveries map[string]int   // by outcome
	unknown    map[string]doubt // operations that were unknown at some point
}

// A doubt is the history of an unknown outcome.
type doubt struct {
	story []string
	by    string // the latest resolution; empty if none was reported
}

func newBook() *book { return &book{deliveries: map[string]int{}, unknown: map[string]doubt{}} }

// hear parses a line that a worker wrote with [delivered] or [decided].
func (b *book) hear(line string) {
	word, rest, _ := strings.Cut(line, " ")
	id, what, _ := strings.Cut(rest, " ")
	b.mu.Lock()
	defer b.mu.Unlock()
	d := b.unknown[id]
	switch word {
	case saysDelivery:
		b.deliveries[rest]++
	case saysUnknown:
		b.unknown[id] = doubt{append(d.story, "unknown by "+what), ""}
	case saysSettled:
		b.unknown[id] = doubt{append(d.story, what), what}
	}
}

// settled counts unknown outcomes by how they were resolved, and lists them.
func (b *book) settled(records map[string]ending) (by map[string]int, list string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	by = map[string]int{}
	var all strings.Builder
	for _, id := range slices.Sorted(maps.Keys(b.unknown)) {
		d := b.unknown[id]
		if d.by == "" { // the resolver was killed before it reported
			d.by = "untold " + records[id].state.String()
		}
		by[d.by]++
		fmt.Fprintf(&all, "%s: %s; now %v\n", id, strings.Join(d.story, ", "), records[id].state)
	}
	return by, all.String()
}
