// Package flow measures what users feel: waiting times, throughput and the bill, with and without outages. Run it with
// make bench-flow, which prints a table and fails on a missed target. The regular CI run passes -short, and so leaves
// out the cases that need many seconds of CPU.
//
// Real consumers run against package awstest, where every call takes 10 ms, or against a Kafka broker that responds at
// once. The cases of outages keep their records in memory. Time is fake, so the figures do not depend on the machine.
// Arrivals and handler times come from fixed seeds. The workers' jitter and the order of goroutines do not, so the
// figures vary a little.
package flow
