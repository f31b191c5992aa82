// Package soak runs a long, steady load through one worker process and reports whether its memory or goroutines grow.
//
// The worker consumes from an SQS queue and a Kafka topic concurrently and stores the records for both in one table.
// The servers and the load generator run in separate processes, so only the worker is measured.
package soak

import "time"

// A RunPlan holds the parameters of a soak test.
type RunPlan struct {
	Duration       time.Duration
	SampleInterval time.Duration
	Rate           int // messages per second, split evenly between SQS and Kafka
	Plant          int // bytes to leak deliberately per message, to verify that the test detects leaks
}

// A ResourceSample is a snapshot of the worker's resource usage.
type ResourceSample struct {
	After      time.Duration // time since the worker started
	Handled    int64         // number of operations that have taken effect so far
	Heap       uint64        // live heap bytes after garbage collection
	Resident   uint64        // resident set size in bytes
	Goroutines int
}

// An EffectChecksum summarizes the operations that took effect, using constant memory. A lost or duplicated operation
// changes the checksum.
type EffectChecksum struct {
	Effects int64
	Check   uint64 // sum of the hashed request numbers
}

func (c *EffectChecksum) add(n int) {
	c.Effects++
	c.Check += splitmix64(n)
}

// splitmix64 hashes n with the SplitMix64 finalizer, so that different sets of operations are unlikely to have the same
// sum.
func splitmix64(n int) uint64 {
	x := uint64(n) + 0x9e3779b97f4a7c15 //nolint:gosec // message numbers are never negative
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}
