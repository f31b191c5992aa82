// Package operator carries out a person's decisions about records. The command line is built on it.
//
// Load the record, show it to the person, and pass that same record to the decision:
//
//	seen, err := ledger.Load(ctx, key)
//	// Ann finds the refund on the provider's dashboard.
//	_, err = operator.Resolve(ctx, ledger, seen, "ann", "paid, see ticket 4711", dedupe.StateCompleted, nil)
//
// [Resolve] supplies an outcome that the record lacks. [Override] overrules the record. [Preview] shows what either
// would do.
//
// Every decision needs a name and a reason. The ledger passes both to its Observe callback, for the audit trail.
// If the record has changed since it was loaded, nothing is written and the error wraps [dedupe.ErrConflict].
// If the rules forbid the decision, for example because the owner is alive, the error wraps [dedupe.ErrRefused].
//
// All functions are safe for concurrent use.
package operator
