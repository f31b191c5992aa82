package store

import "time"

// A HistoryEntry describes one thing that went wrong with an operation, or how it was settled. Entries are for people
// to read, and never decide whether an operation may run.
type HistoryEntry struct {
	At        time.Time `stored:"at"`
	Event     string    `stored:"event"`      // what happened, such as "lookup_found"; later releases may add values
	Step      string    `stored:"step"`       // the step concerned, if any
	AttemptAt time.Time `stored:"attempt_at"` // when the attempt concerned was claimed, if there is one
	// OrEarlier is true if the entry confirms a side effect that an earlier attempt may have had instead.
	OrEarlier bool   `stored:"or_earlier"`
	Operator  string `stored:"operator"` // who made the decision, if the entry is an operator's
	Text      string `stored:"text"`     // the attempt's error or the operator's reason
	Omitted   int    `stored:"omitted"`  // how many entries were dropped between the previous entry and this one
	// Until is the earliest time of the resend, if the entry begins a wait for the provider's search.
	Until time.Time `stored:"until"`
}
