// Package modelcheck is a model checker for [rules.Rules.Apply], the pure function that decides each change of a
// record. It runs the real function through every order of events for one key, up to a bound.
//
//	go test ./tests/modelcheck/...                            # small bounds, in seconds
//	go test -tags long ./tests/modelcheck/... -run Mutants -v # the shortest failure for each planted bug
//	make exhaustive                                           # the largest bounds
//
// The model supplies the surroundings: a store, workers, a provider, reconcilers, an operator, skewed clocks and faults
// at every step. It reimplements no rule: Apply makes every record. Each guarantee is checked both ways. A promise must
// hold, and where we promise nothing, the search must find a counterexample.
//
// # Bounds
//
// The largest searches have three workers with two deliveries each, and two reconcilers. They have one crash, one lost
// or late store call, one provider timeout, and any number of pauses. Clock skew, handler errors, and operators with
// expiry each get a search of their own, because together they would give billions of states. Smaller searches run a
// payout of three steps.
//
// # Assumptions
//
//   - The store is linearizable, which storetest checks.
//   - States with equal 64-bit hashes are equal. For five million states, the risk is below 1 in 10,000.
//   - Handlers stop at a step's first error unless it is a decline. They send no messages and use no labels.
//   - Operators say nothing false.
//   - No pause outlasts the window.
//   - All workers run one version of one consumer. Package rollingdeploy has a model of deploys, and package runbooks
//     one of operators and restores.
//
// Read record.go and time.go first: they say which parts of a record matter, and how time passes. Then read state.go,
// worker.go and handler.go (one delivery), scenario.go (the search) and invariant.go (the invariants). A move is one
// transition between two states. modelcheck_test.go has the expected result for each recovery and kind of provider.
package modelcheck
