// Package modelcheck is a model checker for [rules.Rules.Apply], the pure function that decides every change to a
// record. It runs the real function through every ordering of events on one key, up to a bound.
//
//	go test ./tests/modelcheck/...                            # small bounds; takes seconds
//	go test -tags long ./tests/modelcheck/... -run Mutants -v # the shortest counterexample for each injected bug
//	make exhaustive                                           # the largest bounds
//
// The model supplies the environment: a store, workers, a provider, reconcilers, an operator, skewed clocks and faults
// at every step. It does not reimplement any rule, so every record comes from Apply. Guarantees are checked in both
// directions: a documented guarantee must hold, and where there is none, the search must find a counterexample.
//
// # Bounds
//
// The largest searches have up to three workers with two deliveries each, and up to two reconcilers. They allow one
// crash, one lost or late store call, one provider timeout, and any number of pauses. Clock skew, handler errors, and
// operator actions with record expiry are covered by three separate searches, because combining them would produce
// billions of states. Smaller searches run a three-step payout.
//
// # Assumptions
//
//   - The store is linearizable, which storetest checks.
//   - States with equal 64-bit hashes are equal. For five million states, the risk of a collision is below
//     1 in 10,000.
//   - Handlers stop at a step's first error unless it is a decline. They send no messages and use no labels.
//   - Operators report outcomes correctly.
//   - A key's lifetime starts again after an operator's retry, which allows more retries than the rules do. Package
//     rollingdeploy checks the real limit, against a provider that counts from its first request.
//   - No worker pauses for longer than the record's retention period (the window).
//   - All workers run one version of one consumer. Package rollingdeploy models deploys, and package runbooks
//     models operators and restores.
//   - The provider's search shows a request within maxLatency. Package outage models one that lags.
//
// Start with record.go and time.go, which define the parts of a record that matter and how time passes. Then read
// state.go, worker.go and handler.go (one delivery), scenario.go (the search) and invariant.go (the invariants).
// Throughout, a move is a transition from one state to the next. modelcheck_test.go lists the expected result for each
// recovery strategy and kind of provider.
package modelcheck
