// Package admin lists the operations that need attention, and records an operator's decisions.
// Use it to build your own tools. It decides exactly as the command line and the console do.
//
// This package's API is not promised: any release may change it.
//
// # List operations
//
// A [Client] joins a dedupe client with an audit trail. Give it to the console, or use it in your own program:
//
//	client := &admin.Client{Dedupe: dedupeClient, AuditSink: auditTable}
//	waiting, more, err := client.List(ctx, admin.Filter{})
//
// # Decide one operation
//
// Ask the provider what happened, and choose one of three actions:
//
//   - [ActionResolve]: it happened. For one step of several, set [Decision].Step, and the handler goes on after it.
//   - [ActionAllowRetry]: it did not happen, so run it.
//   - [ActionTerminate]: it did not happen, so never run it.
//
// Show the [Plan] first. Then decide, with the revision that the operator saw:
//
//	decision := admin.Decision{Action: admin.ActionResolve, ProviderID: "re_91", Revision: rec.Revision}
//	plan, err := client.Plan(rec, decision)
//	decision.By = admin.Actor{Name: "ann", Reason: "paid, see ticket 4711"}
//	rec, err = client.Decide(ctx, rec, decision)
//
// [Client.Decide] stores an audit entry before it writes the record. If the audit trail is down, nothing is decided.
// If the record has changed, the error wraps [store.ErrConflict]. If the rules forbid the decision, for example
// because the worker is alive, the error wraps [dedupe.ErrNotAllowed].
//
// A plan's CanPayAgain says whether a second effect may follow. The console can require a second operator's approval
// for such a decision. A Client does not.
//
// # Correct a request
//
// Terminate the old key, and leave [Decision].Verified unset. Only if that succeeds, send the corrected request under
// a new key. Otherwise both requests may be paid. If the operation had failed, also check that its customer has not
// ordered again. A completed operation never runs again, and cannot be terminated unless it was imported.
//
// # Decide many operations
//
// After a bad deploy, take the keys that are still owed from your own database, or from the provider.
// Name the state that you expect, and the time when the list was made:
//
//	list := admin.KeyList{Keys: owed, State: dedupe.StateFailed, AsOf: exportedAt}
//	retry := admin.Decision{Action: admin.ActionAllowRetry, By: ann}
//	plan, err := client.PlanBulk(ctx, list, retry, admin.BatchOptions{})
//	done, err := client.DecideBulk(ctx, plan, admin.BatchOptions{PerSecond: 50})
//
// Then redrive their messages. done.Skipped names each record that is in another state, or has changed since the list
// was made. So a second run of the same list retries nothing twice.
//
// Operations that have used all their attempts never expire, unless they are a consumer.Job under AtLeastOnce.
// [Client.PlanExhausted] previews their termination, and needs no list.
//
// # Compare a statement
//
// [Client.Compare] checks the payments in a provider's statement against the records, and reports each duplicate:
//
//	lines, err := admin.ReadStatement("june.csv", file, columns)
//	found, err := client.Compare(ctx, admin.Statement{Scope: scope, Lines: lines, From: june, To: july})
//
// After the records were lost, [FindPaid] says which of a producer's keys the statement has paid.
// Record those with the command claimonce import, as docs/restore.md shows.
//
// # Dead letters
//
// With a [Queue] in Client.Queues, the console counts and redrives an operation's dead letters.
// A redrive never changes a record.
package admin
