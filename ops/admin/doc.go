// Package admin lists the operations that need attention, and records an operator's decisions. Use it to build your own
// tools. It decides exactly as the command line and the console do.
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
//   - [ActionResolve]: it happened. If the handler calls dedupe.Step, set [Decision].Step, so that the rest of the
//     handler still runs.
//   - [ActionAllowRetry]: it did not happen, so run it.
//   - [ActionTerminate]: it did not happen, so never run it.
//
// Show the [Plan] first. Then decide, with the revision that the operator saw:
//
//	decision := admin.Decision{Action: admin.ActionResolve, ProviderID: "re_91"}
//	plan, err := client.Plan(rec, decision)
//	decision.Revision = plan.Revision
//	decision.By = admin.Actor{Name: "ann", Reason: "paid, see ticket 4711"}
//	rec, err = client.Decide(ctx, rec, decision)
//
// If the audit trail is down, nothing is decided. A Client does not ask for a second operator's approval, so do that
// yourself if the plan has CanPayAgain.
//
// # Correct a request
//
// Terminate the old key, and leave [Decision].Verified unset. Only if that succeeds, send the corrected request under a
// new key. Otherwise both requests may be paid. If the operation had failed, also check that its customer has not
// ordered again.
//
// # Decide many operations
//
// After a bad deploy, take the keys that are still owed from your own database, or from the provider. Name the state
// that you expect, and the time when the list was made:
//
//	list := admin.KeyList{Keys: owed, State: dedupe.StateFailed, AsOf: exportedAt}
//	retry := admin.Decision{Action: admin.ActionAllowRetry, By: ann}
//	plan, err := client.PlanBulk(ctx, list, retry, admin.BatchOptions{})
//	done, err := client.DecideBulk(ctx, plan, admin.BatchOptions{PerSecond: 50})
//
// Then redrive their messages. done.Skipped names each record that is in another state, or has changed since the list
// was made. So a second run of the same list retries nothing twice.
//
// To terminate the operations that have used up their attempts, use [Client.PlanExhausted], which needs no list.
package admin
