// Package kafkaacl tests a worker and the CLI against Apache Kafka with TLS, using exactly the ACLs listed in
// docs/kafka.md.
//
//	eval "$(bash tests/tools/kafka/kafka.sh up --tls)"
//	go test -tags integration ./tests/kafkaacl
//
// TestOneOfThreeBrokersIsUnreachable needs the cluster of kafka.sh up --nodes 3 instead.
package kafkaacl
