// Package operator holds the rules of on-call work: which operations need a person, what the person can do, and how a
// decision is made safely. The command line and the console are both built on it, so they decide alike.
//
// # Find and explain
//
// A [Desk] joins a ledger with an audit trail and the queues:
//
//	desk := &operator.Desk{Ledger: ledger, Trail: auditTable}
//	waiting, more, err := desk.List(ctx, operator.Filter{})
//	advice := desk.Advise(waiting[0])
//
// [Advice] is data: a [Cause], some sentences and a list of choices. [Desk.Find] looks up a key, an id or a hash.
//
// # Decide
//
// Show the [Plan] first. Then decide, with the revision that the person saw:
//
//	decision := operator.Decision{Verb: operator.VerbResolve, Revision: rec.Revision}
//	plan, err := desk.Plan(rec, decision)
//	decision.By = operator.Actor{Name: "ann", Reason: "paid, see ticket 4711"}
//	rec, err = desk.Decide(ctx, rec, decision)
//
// [Desk.Decide] stores an audit entry before it writes the record. If the trail is down, nothing is decided.
// If the record has changed, the error wraps [store.ErrConflict]. If the rules forbid the decision, for example
// because the worker is alive, the error wraps [dedupe.ErrRefused].
//
// # Redrive dead letters
//
// A [Queue] counts dead letters without receiving them. [Desk.Look] receives some and gives each a [Fate].
// [Batch.Redrive] sends one back, and [Batch.Close] hands back the rest.
//
// A [Plan] and a [Letter] both say in CanPayAgain whether a second effect may follow. A desk does not enforce an
// approval for that; the console can.
//
// # Without a desk
//
// [Resolve], [Override], [Preview] and [PreviewRedrive] are for programs that decide by themselves. They store no audit
// entry first: a decision goes to the ledger's Observe callback afterwards. They are safe for concurrent use.
package operator
