// Package rules decides how an event changes a record, which is the stored state of one idempotency key. A record's
// owner is the worker that claimed it. The owner holds a lease on the record and renews it while it works.
//
// All rules are applied through [Rules.Apply], a pure function that maps a record, an [Event] and the current time to a
// [Decision]. Package engine writes the result if the stored record is unchanged, and otherwise calls Apply again.
// Stores contain none of this logic.
//
// Read event.go first, then rules.go. The rules for each kind of caller are in claim.go, owner.go, resolve.go and
// override.go, and the state transitions they share are in transition.go. The other files each cover one topic:
//
//	steps.go           when a step may start, and how its outcome is recorded
//	deploy.go          who may take over another worker's work
//	job.go             the simpler rules for a job that is safe to repeat
//	rejectedsuccess.go a handler that succeeds without a step that it called earlier
//	unavailable.go     an operation whose provider stays unavailable
//	latency.go         what an operator may do before a request is visible at the provider
//	searchlag.go       how long a payment that is not found waits for the search; pace.go scales that in tests
//	hold.go            how that wait is stored
//	blind.go           what follows if a lookup function misses payments that were made
//	decline.go         a decline that follows an unknown outcome
//	messagetime.go     what the date of a message changes
//	duplicate.go       how long a late duplicate keeps a finished record
//	terminal.go        what a terminal record keeps
//	erase.go           what an erasure removes from a terminal record
//
// The remaining files describe a record to people: state.go, wait.go, waitcause.go, stuck.go and history.go.
//
// The tables in table_*_test.go give the result of every event in every state. To change a rule, edit its file and the
// matching rows. The tests in tests/modelcheck then search for crashes and races that break the new rule.
package rules
