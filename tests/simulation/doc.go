// Package simulation subjects complete workers to random faults in fake time. It uses the real consumer, engine,
// adapters and store on in-process servers.
//
//	go test ./tests/simulation                                           # make exhaustive runs 100 times as many
//	go test ./tests/simulation -run TestChaos -seed 17 -count 20         # repeat a failure of TestChaos
//	CLAIMONCE_SEED=17 go test ./tests/simulation -run TestFlow -mixes 1  # repeat a failure of TestFlow
//
// A seed fixes the requests and the faults, but not scheduling or jitter, so a failure may need several runs.
//
// # Chaos
//
// Each run of chaos_test.go has three workers, twelve operations and ten minutes of faults. Calls get lost or delayed,
// messages are duplicated, workers crash or pause, clocks jump, and the provider pays late or without a response.
// Afterward the system must become idle, and the provider's own list of payments must agree with docs/guarantees.md. If
// a guarantee depends on timing, the faults stay within its limits. Otherwise pauses last up to 20 minutes, and clocks
// are hours off.
//
// Read simulation_test.go (one seed), network_test.go and workerfault_test.go (the faults), and verdict_test.go.
//
// # Flow
//
// Each run of flow_test.go, called a mix, has up to three processes and 40 tenants or operations. Either the provider
// or the store fails for some of those, or an incident hits whole processes. promises_test.go checks the promises of
// package sched, and deadletters_test.go checks the retry policy. Both observe the workers only from outside.
//
// # Clocks
//
// clocks_test.go is not random. It tries every pair of clock offsets at each critical moment, such as when a lease
// expires.
//
// # Limits
//
// A stalled worker's timers keep running, and clock skew does not affect a message's age. The tests in tests/chaos use
// real processes.
package simulation
