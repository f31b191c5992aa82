// Package operator lists the operations that need a person, and records that person's decision safely.
// The command line and the console are both built on it, so they decide alike.
//
// This package's API is not promised: any release may change it.
//
// # List
//
// A [Desk] joins a ledger with an audit trail and the queues. Give it to the console, or use it in your own program:
//
//	desk := &operator.Desk{Ledger: ledger, Trail: auditTable}
//	waiting, more, err := desk.List(ctx, operator.Filter{})
//
// # Decide
//
// Show the [Plan] first. Then decide, with the revision that the person saw:
//
//	decision := operator.Decision{Verb: operator.VerbFinishStep, ProviderID: "re_91", Revision: rec.Revision}
//	plan, err := desk.Plan(rec, decision)
//	decision.By = operator.Actor{Name: "ann", Reason: "paid, see ticket 4711"}
//	rec, err = desk.Decide(ctx, rec, decision)
//
// Answer for the step that [store.Record.Interrupted] returns: [VerbFinishStep] if it took effect, and
// [VerbAllowRetry] if it did not. The handler goes on at the next delivery. If the provider declined the step after a
// doubt, allowing a retry makes that decline count. [VerbResolve] completes the whole operation, and skips all
// further steps.
//
// [Desk.Decide] stores an audit entry before it writes the record. If the trail is down, nothing is decided.
// If the record has changed, the error wraps [store.ErrConflict]. If the rules forbid the decision, for example
// because the worker is alive, the error wraps [dedupe.ErrNotAllowed].
//
// A [Plan] says in CanPayAgain whether a second effect may follow. A desk does not enforce an approval for that; the
// console can.
//
// # Dismiss exhausted jobs
//
// A listed record never expires, so exhausted jobs pile up. Dismiss those of one operation together:
//
//	plan, err := desk.PlanDismissal(ctx, operator.Exhausted{Scope: operator.Scope{Operation: "thumbnail"}})
//	done, err := desk.Dismiss(ctx, plan, operator.Actor{Name: "ann", Reason: "the images are gone"}, 50)
//
// Records that are half done, in doubt or running stay on the list. plan.Left and done.Left name them, and say why.
//
// # Compare a statement
//
// [Desk.Compare] checks what a provider has booked against the records, and reports each second payment:
//
//	lines, _, err := operator.ReadStatement("monday.csv", file, operator.Columns{Reference: "reference", ID: "id"})
//	found, err := desk.Compare(ctx, operator.Statement{Scope: operator.Scope{Operation: "refund"}, Lines: lines})
//
// After the records were lost, [FindPaid] says which of a producer's keys the statement has paid.
//
// # Import keys
//
// Record operations as done that have no record, as after a restore:
//
//	plan, err := desk.PlanImport(ctx, payments.Paid, operator.Pace{})
//	done, err := desk.Import(ctx, plan, operator.Actor{Name: "ann", Reason: "restore of 3 June"}, operator.Pace{})
//
// An import never replaces a record. Resolve each record in done.Unfinished before any worker starts.
// For operations that have failed, make the plan with [Desk.PlanFailedImport].
//
// # Dead letters
//
// With a [Queue] in Desk.Queues, the console counts and redrives an operation's dead letters.
package operator
