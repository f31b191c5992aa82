// Package rollingdeploy is a model checker that looks for double payments during a deploy. It runs the real state
// machine (package rules) through every history of one key in which each attempt may come from another version of the
// program. Versions differ in their recovery and their handler, or in their reconcile group (the queue or service that
// claims the key) and their provider.
//
// Package modelcheck has one version, and tries every timing. This model has many versions, and takes the timing for
// granted: a worker sends its requests while its lease lasts, and they arrive at once. Only its report (the write of
// the attempt's outcome) may come late.
// In return, the number of attempts, crashes and timeouts has no bound.
//
// The rules cannot prevent a few repeats, such as one after a handler has lost its steps. The searches avoid those, and
// TestAcceptedRisksRepeatAnEffect finds each one.
//
// Read version.go first, then search.go (the state and the invariants), worker.go (an attempt), resolve.go (reconcilers
// and operators) and provider.go. record.go keeps the set of records finite.
package rollingdeploy
