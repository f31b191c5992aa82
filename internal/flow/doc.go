// Package flow decides how many messages a worker holds, which one starts next, and which go back to the broker.
//
// The [Scheduler] is a pure state machine. It has no lock, no clock and no goroutine, and it calls nobody. The worker
// reports each event with the time, and then asks what to do. So the scripts in testdata can play every rule.
// docs/guarantees.md states the promises F1 to F6, and docs/adr/0025-provider-outages.md gives the reasons.
//
// # The idea
//
// Nobody can tell whether a provider is down, or only refuses some messages. So the scheduler does not guess. It keeps
// apart the messages that may fail for different reasons, and slows down only those that fail.
//
//   - A [Class] is an operation and a tenant. No class learns from another.
//   - A class has two lines, for first tries and for retries. A start takes one credit of its line, and a success
//     returns two. A line without credit starts a message now and then (class.go).
//   - Classes share the slots equally (turn.go). An operation can have limits of its own (turn.go).
//   - A message that waits for its class sits in the waiting room, so that the worker can receive past it.
//     If that room is full, the largest class gives a message back (room.go).
//   - Apart from that, the worker holds only what it can start soon (prefetch.go).
//
// # States of a delivery
//
//	                               Advance: the delay is over
//	                        ┌────────────────────────────────────┐
//	                        ▼                                    │
//	Add  ┌────────┐ Lead ┌───────┐ Start ┌─────────┐ Finish ┌─────────┐
//	────►│ Behind ├─────►│ Ready ├──────►│ Running ├───────►│ Delayed │
//	     └───┬────┘      └───┬───┘       │ or Hung │ (Keep) └────┬────┘
//	         │               │           └────┬────┘             │
//	         │ Settle        │ Settle,        │ Finish,          │ Settle,
//	         │               │ or a Return    │ or Settle        │ or a Return
//	         ▼               ▼                ▼                  ▼
//	     ┌──────────────────────────────────────────────────────────┐ Remove
//	     │                         Settling                         ├───────►
//	     └──────────────────────────────────────────────────────────┘
//
// # Places
//
// Apart from its state, an entry has a place, which says whether it keeps the worker from receiving (room.go):
//
//	ordinary   It takes the room of one slot. Every entry begins here.
//	waiting    It, or its lane's head, was held back. It keeps that seat until it ends, goes back or runs for long.
//	queued     It arrived behind its lane's head on a shared queue. It becomes ordinary as the head.
//	resting    Its job has returned. It becomes ordinary if it is Ready again.
//
// # Invariants
//
// [Scheduler.Check] tests these, and the tests call it after every event.
//
//  1. Each count equals the number of entries that it counts, and a class exists while it has an entry.
//  2. An entry is in a line if and only if it is Ready. A Ready or Running entry is ordinary or waiting.
//  3. A lane has at most one entry that is Ready, Delayed, Running or Hung.
//  4. No more entries are Running than there are slots, and no operation has more jobs than its limit.
//  5. A line's credit is between zero and full, and its gap is between the shortest and the longest.
//  6. The waiting room holds at most its number of messages.
//  7. Nothing is forgotten. A line that may start is in the list of turns, or else [Scheduler.WakeAt] is no later than
//     its time. WakeAt is also no later than the end of any delay.
//  8. No message overflows on its last receives, and none is passed on without a receive to spare.
//
// One thing is promised to nobody: that the worker can receive. If the waiting room is full of messages that may not go
// back, it stops, because a pause is better than a dead letter.
package flow
