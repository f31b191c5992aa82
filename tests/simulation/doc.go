// Package simulation runs whole workers through random faults, in fake time. It uses the real consumer, engine,
// adapters and store on in-process servers.
//
// A seed decides the requests and their timing, each call's faults, and which worker dies, pauses or has its clock
// changed. After the chaos run the system must come to rest. The provider's own list of payments then shows whether
// each operation took effect as docs/guarantees.md promises. tests/docs/simulation.md says how to repeat a seed.
//
// Read chaos_test.go (the promises), then simulation_test.go (one seed), network_test.go and workerfault_test.go (the
// faults), and verdict_test.go. flow_test.go checks something else: the promises of flow control, while the provider is
// down for some operations or tenants, or single workers fail. clocks_test.go tries wrong clocks systematically.
package simulation
