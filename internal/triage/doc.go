// Package triage explains records and dead letters to an operator, and writes that operator's decisions.
// The command line, the console and package admin are all built on its [Client], so they decide alike.
//
// A decision is one of three actions. [Client.PlanDecision] previews it with the real rules, and [Client.Decide] writes
// it between two audit entries. Read decide.go first. The other files have one subject each:
//
//	plan.go        the consequences and warnings of a decision
//	doubt.go       whether running an operation again could repeat its effect
//	write.go       the conditional write, and the result that it stores
//	audit.go       the audit entries around a write
//	bulk.go        one decision for many records
//	import.go      records for keys that have none, as after a restore
//	batch.go       the rate limit and concurrency of bulk decisions and imports
//	client.go      loading one record, by its key or hash
//	list.go        listing the records that need attention, and scans
//	status.go      the names of a record's state, recovery and steps
//	advice.go      what an operator can do about a record
//	lookup.go      whether a lookup function will resolve a record first
//	routing.go     the operation that a dead letter belongs to
//	deadletter.go  what a worker would do with a dead letter
//	redrive.go     sending dead letters back, which never changes a record
package triage
