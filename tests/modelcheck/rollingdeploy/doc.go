// Package rollingdeploy is a model checker that looks for double payments during a deploy. It runs the real state
// machine (package rules) through every history of one key, where each attempt may come from a different version of the
// program. Versions differ in their recovery strategy and handler, or in their reconcile group (the queue or service
// that claims the key) and provider.
//
// Package modelcheck explores every timing for a single version. This model covers many versions but simplifies the
// timing: a worker sends its requests while its lease is valid, and they arrive immediately. Only its report (the write
// that stores the attempt's outcome) may be delayed. In exchange, the number of attempts, crashes and timeouts can be
// unbounded.
//
// In a few cases the rules cannot prevent a repeated effect, for example when a deploy removes a handler's steps. The
// searches exclude these cases, and TestAcceptedRisksRepeatAnEffect demonstrates each one.
//
// Read version.go first, then search.go (the state and the invariants), worker.go (an attempt), resolve.go (reconcilers
// and operators) and provider.go. record.go keeps the set of records finite.
package rollingdeploy
