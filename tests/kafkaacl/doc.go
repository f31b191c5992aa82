// Package kafkaacl runs a worker and the command line on Apache Kafka with TLS, under exactly the ACLs that
// docs/kafka.md lists.
//
//	eval "$(bash tests/tools/kafka/kafka.sh up --tls)"
//	go test -tags integration ./tests/kafkaacl
package kafkaacl
