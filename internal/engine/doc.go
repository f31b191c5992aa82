// Package engine carries out the rules: it claims keys, keeps leases, runs handlers and records their outcomes.
//
// Applications use package dedupe, whose Ledger and Operation are this package's types with fewer methods.
// A conversion such as (*engine.Ledger)(l) gives the other packages of claimonce all methods, and costs nothing.
//
// # Reading order
//
//  1. write.go: the only loop that writes a decision.
//  2. request.go and claim.go: from a key and a body to an [Operation].
//  3. operation.go, operation.go and lease.go: the handler's start and its lease.
//  4. step.go and stepguard.go: the handler's steps. recovery.go: what follows an interrupted one.
//  5. verdict.go and outcome.go: from the handler's error to its recorded outcome.
//  6. outbox.go and outbox.go: outgoing messages. case.go: a reconciler's answer.
//
// Everything here is safe for concurrent use unless it says otherwise.
package engine
