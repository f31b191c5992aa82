// Package audit keeps a trail of what happened to operations: who claimed, completed, took over or resolved them, and
// when. A trail is append-only and has its own retention, so it outlives the [store.Record].
//
//	file, err := audit.OpenFile("audit.jsonl")
//	trail, err := audit.New(file, audit.Config{Logger: logger})
//	client, err := dedupe.NewClient(store, dedupe.Config{Observe: trail.Observe})
//	…
//	err = trail.Close(ctx) // after the workers have stopped
//
// The sinks are [Log], [JSONLines], [File], and the tables of packages dynamoaudit and pgaudit. A sink that is also a
// [Reader] lets the console show an operation's history. To combine a trail with metrics, use [dedupe.Observers].
//
// This package's API is not promised: any release may change it.
//
// # What a trail holds
//
// A trail has an [Entry] for every state change, operator decision and incident, and for every outcome that could not
// be written to the store. [Config.AllEvents] adds all remaining events. The state changes made by postgres.SendTx,
// dynamo.SendTx and outbox.Flush are not included.
//
// A trail never contains payloads or results. It contains raw keys, labels and error messages only if
// [Config.IncludeDetails] is set. Otherwise keys are hashed, although hashing does not protect short or guessable keys.
//
// # Entries can be lost
//
// A worker never waits more than 10 ms for the trail. If the sink is slow and the buffer is full, entries are dropped,
// counted and logged, and an [EventDropped] entry marks their place.
//
// If a process is killed, its buffered entries (usually the last 100 ms worth) are lost without a marker. In a trail
// with no gaps, each entry's From equals the previous entry's To. Whether an operation runs depends only on its record,
// never on the trail.
package audit
