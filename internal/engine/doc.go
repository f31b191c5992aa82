// Package engine claims idempotency keys, renews leases, runs handlers and records their outcomes.
//
// Package rules decides every change to a record, and the engine applies it. The attempt that holds the claim on a key
// is called the owner, and the lease is the period for which that claim is valid.
//
// Applications use package dedupe, whose Client and Operation wrap this package's types and expose a subset of their
// methods. Other claimonce packages reach the underlying types through [FromClient] and [OperationOf]; see [Opaque].
//
// # Reading order
//
//  1. write.go: the compare-and-swap loop that performs every write.
//  2. request.go and claim.go: turning a key and a body into an [Operation].
//  3. operation.go and lease.go: running the handler and renewing its lease.
//  4. step.go, stepguard.go and recovery.go: running steps and recovering from interrupted ones.
//  5. errorclass.go and outcome.go: classifying the handler's error and recording the outcome.
//  6. runresult.go and result.go: deciding what happens to the message and replaying results to duplicates.
//  7. outbox.go and reconciliation.go: sending outbox messages and resolving unknown outcomes. Package
//     reconcile runs the lookups, and keeps the wait for the search that rules/searchlag.go defines.
//  8. outage.go and searchfirst.go: reporting attempts to package outage, and searching before a step if it asks.
//
// Everything in this package is safe for concurrent use unless documented otherwise.
package engine
