// Package modelcheck is a model checker for [rules.Rules.Apply], the pure function that decides each change of an
// idempotency record. It runs the real function through everything that can happen to one key, up to a bound.
//
// The model supplies the surroundings: a store, workers, a provider, reconcilers, an operator, skewed clocks and faults
// at every step. It reimplements no rule: Apply makes every record. A move is one transition between two states.
//
// Read record.go and time.go first: they say which parts of a record matter, and how time passes. Then read state.go,
// worker.go and handler.go (one delivery), scenario.go (the search) and invariant.go (the invariants).
// modelcheck_test.go has the expected result for each recovery mode and kind of provider.
//
// All workers here run one version of one consumer. Package rollingdeploy has a second model, in which different
// versions or consumers share a key.
package modelcheck
