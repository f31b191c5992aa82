// Package storetest checks that a [store.Store] keeps its contract.
//
// The author of a store writes one test:
//
//	func TestStoreKeepsTheContract(t *testing.T) {
//		table := newTable(t)
//		storetest.Run(t, storetest.Harness{
//			Open: func() (store.Store, error) { return mystore.New(table) },
//		})
//	}
//
// A rule is one requirement of the contract. Each runs as a subtest, whose failure begins by quoting the requirement.
//
// Rules use random keys and delete nothing. So one table serves all rules, even in repeated or concurrent runs. A run
// makes about 5,000 calls if each takes a few milliseconds. Faster stores get up to 20,000, because the races run for a
// set time. Stores read no clock, so no rule waits for one. Listings may lag, so they are retried for a second.
//
// This package's API is not promised: any release may change it.
//
// # What is not tested
//
//   - Durability: nothing is killed here. A store that keeps everything in memory passes.
//   - That the store leaves its client open. The harness does not expose the client.
//   - That it starts no goroutine at all. One started on opening or at the first call is assumed to be the client's.
//     A leak on every call is detected.
//   - Races that did not happen during the run. All handles are in one process.
//   - That nothing is deleted before its ExpiresAt, over more time than the run takes.
//   - Transactions, and what the functions in [store.Capabilities] do, except for List. Without a List its rules are
//     skipped, with the reason. A method that has a capability's name must be in the capabilities,
//     or nothing would call it.
//   - Details of one kind of store, such as indexes, item limits and configuration.
//
// Cover these in the store's own tests.
//
// If a server is known to break a rule, list the rule and the reason in [Harness.KnownFailures]. The rule still runs
// and fails if it passes, which keeps the list up to date. Mark a rule that breaks only sometimes like this:
//
//	KnownFailures: map[string]storetest.KnownFailure{
//		"one winner of a claim": {Reason: "this server tests the condition and writes in two steps", Flaky: true},
//	},
package storetest
