// Package kafkaadmin lets the console and the CLI count and redrive the dead letters of a Kafka topic.
//
//	client.Queues["refund"] = kafkaadmin.Queue{Topic: "refunds", Config: sourceConfig}
//
// Kafka cannot delete a single record, so a redriven dead letter stays in its topic. A dedicated consumer group tracks
// which dead letters have been redriven. If two operators poll at the same time, the partitions are split between them.
//
// Counting requires the Describe permission on all the topics, the worker's group and the redrive group. Viewing dead
// letters requires Read on the dead-letter topic and the redrive group. Only a redrive requires Write, on each
// destination topic. A redrive can detect only those other groups of a topic on which the user has Describe.
//
// This package's API is not promised: any release may change it.
package kafkaadmin
