// Package audit keeps a trail of what happened to operations: who claimed, completed, took over or resolved them, and
// when. A trail is append-only and has its own retention, so it outlives the [store.Record].
//
//	file, err := audit.OpenFile("audit.jsonl")
//	trail, err := audit.New(file, audit.Config{Logger: logger})
//	client, err := dedupe.NewClient(store, dedupe.Config{Observe: trail.Observe})
//	…
//	err = trail.Close(ctx) // after the workers have ended
//
// The sinks are [Log], [JSONLines], [File], and the tables of packages dynamoaudit and pgaudit. A sink that is also a
// [Reader] lets the console show an operation's history. To combine a trail with metrics, use [dedupe.Observers].
//
// This package's API is not promised: any release may change it.
//
// # What a trail holds
//
// It has an [Entry] for every change of state, every decision of an operator, every incident, and every outcome whose
// write failed. [Config.AllEvents] adds the rest.
//
// It never holds payloads or results. It holds raw keys, labels and error texts only with [Config.IncludeDetails].
// Otherwise keys are hashed, which does not protect short or guessable ones.
//
// # Entries can be lost
//
// A worker never waits more than 10 ms for the trail. If the sink is slow and the buffer is full, entries are dropped,
// counted and logged, and an [EventDropped] entry marks their place.
//
// A killed process loses its buffered entries without a mark, usually those of the last 100 ms. In a complete trail,
// each entry's From equals the previous To. Only the record decides whether an operation runs, never the trail.
package audit
