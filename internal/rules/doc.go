// Package rules decides what an event does to a record, which is the stored state of one idempotency key.
// A record's owner is the worker that has claimed it. The claim lasts for a lease, which the owner renews.
//
// [Rules.Apply] holds every rule. It is a pure function from a record, an [Event] and the time to a [Decision].
// Package engine writes the decision if the record is unchanged, and otherwise calls Apply again. Stores know no rules.
//
// Read event.go first, then rules.go. The rules for each kind of caller are in claim.go, owner.go, resolve.go and
// override.go, and transition.go has the changes of state that they share. The other files have one subject each:
//
//	steps.go     when a step may begin, and what its end means
//	deploy.go    who may take over another worker's work
//	outage.go    an operation whose provider stays unavailable
//	latency.go   what an operator may decide before the provider can show a request
//	terminal.go  what a terminal record keeps
//
// The tables in table_*_test.go give the result of every event in every state. To change a rule, edit its file and the
// matching rows. The tests of tests/modelcheck then search for crashes and races that break the new rule.
package rules
