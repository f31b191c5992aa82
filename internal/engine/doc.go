// Package engine carries out the rules: it claims keys, keeps leases, runs handlers and records their outcomes.
//
// Package rules decides each change of a record. The owner is the attempt that holds a key's claim, and its lease is
// the time until that claim expires.
//
// Applications use package dedupe, whose Client and Operation hide this package's types and offer fewer methods.
// The other packages of claimonce get all methods with [FromClient] and [OperationOf]: see [Opaque].
//
// # Reading order
//
//  1. write.go: the only loop that writes a decision.
//  2. request.go and claim.go: from a key and a body to an [Operation].
//  3. operation.go and lease.go: the handler's run and its lease.
//  4. step.go and stepguard.go: the handler's steps. recovery.go: what follows an interrupted one.
//  5. errorclass.go and outcome.go: from the handler's error to its recorded outcome.
//  6. runresult.go: what that outcome means for the message. result.go: what duplicates get.
//  7. outbox.go: outbox messages. reconciliation.go: a reconciler's resolution.
//
// Everything here is safe for concurrent use unless it says otherwise.
package engine
