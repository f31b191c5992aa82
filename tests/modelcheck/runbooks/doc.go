// Package runbooks tries every order of deliveries, faults, operators' decisions and one restore for one key, up to a
// bound. It checks that an operator who follows the runbooks never causes a second payment or a false status.
//
// It runs the real engine, rules, reconciler, admin.Client, redrive preview, dedupe.StatusOf and compare.FindPaid. The
// provider, the customer and the operators are models. Events don't overlap: package modelcheck covers races. There is
// no expiry, deploy or second restore. The provider's search results may lag, but its statement is up to date.
//
// Some runbook rules, such as "ask the provider before you allow a retry", cannot be enforced in code, so the searches
// assume that operators follow them. mutants_test.go drops each rule, and adds each shortcut that the commands refuse
// to offer. The search must then find a second payment or a false record.
//
// Read scenario.go first (the bounds), then invariant.go, state.go and search.go. The events are in worker.go,
// provider.go, operator.go, bulk.go and restore.go. system.go connects them to the real code.
package runbooks
