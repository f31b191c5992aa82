// Package flow measures the performance that users notice: latency, throughput and cost, with and without outages. Run
// it with make bench-flow, which prints a table of results and fails if a target is missed. The regular CI run passes
// -short, which skips the CPU-intensive cases.
//
// Real consumers run against package awstest, where every call takes 10 ms, or against a Kafka broker with no latency.
// The outage cases keep their records in memory. The tests use a fake clock, so the results do not depend on the
// machine. Arrival times and handler durations come from fixed seeds, but worker jitter and goroutine scheduling do
// not, so the results vary slightly between runs.
package flow
