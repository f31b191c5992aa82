// Package kafkaadmin lets the console and the command line count and redrive the dead letters of a Kafka topic.
//
//	client.Queues["refund"] = kafkaadmin.Queue{Topic: "refunds", Config: sourceConfig}
//
// Kafka cannot delete a single record, so a redriven dead letter stays in its topic. A consumer group of its own
// remembers which dead letters went back. Two operators who poll at the same time share that group's partitions.
//
// Counting needs Describe on all topics and both groups. Looking at dead letters needs Read on their topic and on the
// redrive group. Only a redrive needs Write, on each destination.
//
// This package's API is not promised: any release may change it.
package kafkaadmin
