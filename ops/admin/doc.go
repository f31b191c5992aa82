// Package admin lists the operations that need attention and records an operator's decisions. Use it to build your own
// tools. It applies the same rules as the command-line tool and the console.
//
//	client := &admin.Client{Dedupe: dedupeClient, AuditSink: auditTable}
//	waiting, more, err := client.List(ctx, admin.Filter{})
//
// This package's API is not promised: any release may change it.
//
// # Decide one operation
//
// Ask the provider what happened, and choose one of three actions:
//
//   - [ActionResolve]: the operation took effect. If the handler calls dedupe.Step, set [Decision].Step so that the
//     rest of the handler still runs.
//   - [ActionAllowRetry]: the operation did not take effect and should run again.
//   - [ActionTerminate]: the operation did not take effect and must never run.
//
// Show the [Plan] to the operator first, then apply the decision with the revision that the operator saw:
//
//	decision := admin.Decision{Action: admin.ActionResolve, ProviderID: "re_91"}
//	plan, err := client.Plan(rec, decision)
//	decision.Revision = plan.Revision
//	decision.By = admin.Actor{Name: "ann", Reason: "paid, see ticket 4711"}
//	rec, err = client.Decide(ctx, rec, decision)
//
// No decision is applied while the audit trail is unavailable. A Client does not ask for a second operator's approval,
// so do that yourself if the plan's CanPayAgain is true.
//
// # Correct a request
//
// A corrected request needs a new key, and nothing links that key to the old one, so both requests could be paid.
// Follow docs/console.md#send-a-request-under-a-new-key.
//
// # Decide many operations
//
// After a bad deploy, get the keys of the outstanding payments from your own database or from the provider. Specify the
// state that you expect the records to be in and the time when the list was created:
//
//	list := admin.KeyList{Keys: owed, State: dedupe.StateFailed, AsOf: exportedAt}
//	retry := admin.Decision{Action: admin.ActionAllowRetry, By: ann}
//	plan, err := client.PlanBulk(ctx, list, retry, admin.BatchOptions{})
//	done, err := client.DecideBulk(ctx, plan, admin.BatchOptions{PerSecond: 50})
//
// Then redrive their messages. done.Skipped lists the records that are in a different state or have changed since the
// list was created. Because these are skipped, running the same list again never retries an operation twice.
//
// To terminate the operations that have used up their attempts, use [Client.PlanExhausted], which needs no list.
package admin
