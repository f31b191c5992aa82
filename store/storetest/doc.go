// Package storetest is a conformance test suite for implementations of [store.Store].
//
// To run the suite against your store, write a single test:
//
//	func TestStoreKeepsTheContract(t *testing.T) {
//		table := newTable(t)
//		storetest.Run(t, storetest.Harness{
//			Open: func() (store.Store, error) { return mystore.New(table) },
//		})
//	}
//
// Each requirement of the store contract is called a rule and runs as a subtest. A failure message begins by quoting
// the requirement.
//
// Rules use random keys and never delete records, so they can all share one table, even across repeated or concurrent
// runs. A run makes about 5,000 calls if each takes a few milliseconds, and up to 20,000 against a faster store,
// because the race tests run for a fixed duration. Stores do not read the clock, so no rule has to wait for a record to
// expire. Listings may lag behind writes, so they are retried for a second.
//
// This package's API is not promised: any release may change it.
//
// # What is not tested
//
//   - Durability. The suite never kills a process, so a store that keeps everything in memory passes.
//   - That the store leaves its client open. The harness does not expose the client.
//   - That the store starts no goroutines at all. A goroutine started by Open or by the first call is assumed to belong
//     to the client. The suite does detect a store that leaks one on every call.
//   - Races that did not happen during the run. All handles are in one process.
//   - That records are kept until their ExpiresAt, beyond the duration of the run.
//   - Transactions, and the behavior of the functions in [store.Capabilities] other than List. If the store has no
//     List, the listing rules are skipped with an explanation. The suite does check that Describe returns every method
//     that is named after a capability, because the method would otherwise never be called.
//   - Implementation-specific details, such as indexes, item limits and configuration.
//
// Cover these in the store's own tests.
//
// If a server is known to break a rule, list the rule and the reason in [Harness.KnownFailures]. The rule still runs,
// and an unexpected pass is reported as a failure so that the list cannot go stale. If the rule fails only
// intermittently, mark it as flaky:
//
//	KnownFailures: map[string]storetest.KnownFailure{
//		"one winner of a claim": {Reason: "this server tests the condition and writes in two steps", Flaky: true},
//	},
package storetest
