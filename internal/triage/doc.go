// Package triage explains records and dead letters to operators and applies their decisions. The CLI, the console and
// package admin are all built on its [Client], so they behave consistently.
//
// A decision resolves, retries or terminates an operation. [Client.PlanDecision] previews it using the real state
// machine, and [Client.Decide] applies it, writing an audit entry before and after. Start with decide.go. Each of the
// other files covers one topic:
//
//	plan.go               the consequences and warnings of a decision
//	doubt.go              whether running an operation again could repeat its effect
//	write.go              the conditional write, and the result that it stores
//	audit.go              the audit entries around a write
//	bulk.go               one decision for many records
//	import.go             records for keys that have none, as after a restore
//	batch.go              the rate limit and concurrency of bulk decisions and imports
//	progress.go           reporting the progress of long reads and releases
//	client.go             loading one record, by its key or hash
//	list.go               listing the records that need attention, and scans
//	status.go             the names of a record's state, recovery and steps
//	advice.go             what an operator can do about a record
//	advice_unknown.go     advice for a running operation or an unknown outcome
//	advice_retryable.go   advice for an operation that can run again
//	advice_terminal.go    advice for an operation that has ended
//	lookup.go             whether a lookup function will resolve a record first
//	latency.go            how long to wait before trusting a search at the provider
//	rejectedstep.go       advice for a handler that misused a step
//	rejectedsuccess.go    advice for a handler that reported success but skipped a step or called Rollback
//	routing.go            the operation that a dead letter belongs to
//	deadletter.go         what a worker would do with a dead letter
//	deadletter_filter.go  which dead letters an operator has selected
//	deadletter_batch.go   receiving the selected dead letters
//	deadletter_hold.go    keeping them hidden, and releasing them
//	deadletter_apply.go   the order, rate and concurrency of a redrive or a discard
//	redrive.go            sending dead letters back, which never changes a record
//	discard.go            which dead letters may be deleted, and deleting them
package triage
