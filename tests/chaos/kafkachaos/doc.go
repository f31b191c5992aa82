// Package kafkachaos tests that every operation takes effect once on Apache Kafka. For two minutes under load, worker
// processes join, stop, are killed or are paused every few seconds.
// Start Kafka with tests/tools/kafka, then run go test -tags integration.
package kafkachaos
