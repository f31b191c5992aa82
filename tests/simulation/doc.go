// Package simulation runs whole workers through random faults, in fake time. It uses the real consumer, engine,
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
// messages come twice, workers die or pause, clocks jump, and the provider pays late or without a response. Afterward
// the system must come to rest, and the provider's own list of payments must agree with docs/guarantees.md. If a
// guarantee depends on timing, the faults stay within its limits. Otherwise pauses last up to 20 minutes, and clocks
// are hours off.
//
// Read simulation_test.go (one seed), network_test.go and workerfault_test.go (the faults), and verdict_test.go.
//
// # Flow
//
// A mix of flow_test.go has up to three processes and 40 tenants or operations. Either the provider or the store fails
// for some of those, or an incident hits whole processes. promises_test.go checks the promises of package sched, and
// deadletters_test.go the rule for retries. Both see the workers only from outside.
//
// # Clocks
//
// clocks_test.go is not random. It tries every pair of wrong clocks at each critical moment, such as a lease's end.
//
// # Limits
//
// A stalled worker's timers keep running, and wrong clocks don't change a message's age. The tests in tests/chaos use
// real processes.
package simulation
