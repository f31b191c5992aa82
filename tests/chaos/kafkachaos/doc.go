// Package kafkachaos tests that every operation takes effect once on Apache Kafka. It runs a consumer group under load
// for two minutes and starts, stops, kills or pauses a worker process every few seconds. It also fails if a worker
// exits by itself or panics. To run it, start Kafka with tests/tools/kafka, then run "go test -tags integration".
package kafkachaos
