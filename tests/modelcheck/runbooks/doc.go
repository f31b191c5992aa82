// Package runbooks tries every order of deliveries, faults, operators' decisions and one restore for one key, up to a
// bound. It checks that an operator who follows the runbooks never causes a second payment or a false status.
//
// It runs the real engine, rules, reconciler, admin.Client, redrive preview, dedupe.StatusOf and admin.FindPaid.
// The provider, the customer and the operators are models. Events don't overlap: package modelcheck covers races.
// There is no expiry, deploy or second restore. The provider's search may be late, but its statement is up to date.
//
// No record can enforce some of the runbooks' rules, such as "ask the provider before you allow a retry", so the
// searches assume them. mutants_test.go drops each rule, and adds each shortcut that the commands refuse to offer. The
// search must then find a second payment or a false record.
//
// Read scenario.go first (the bounds), then invariant.go, state.go and search.go. The events are in worker.go,
// provider.go, operator.go, bulk.go and restore.go. system.go connects them to the real code.
package runbooks
