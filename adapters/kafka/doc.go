// Package kafka lets a consumer read Kafka topics, as a member of a consumer group. Its [Sender] publishes outbox
// messages.
//
//	cfg.Source = kafka.Topic("refunds", kafka.Config{
//		Brokers: []string{"localhost:9092"}, Group: "refunds", DeadLetter: "refunds.dead",
//	})
//
// Producers send the idempotency key in the header Idempotency-Key. The record's own key only decides its partition and
// its order. Create the topics yourself: the consumer's startup check names any that are missing. docs/kafka.md is the
// guide.
//
// This package's API is promised: it changes only as docs/upgrading.md allows.
//
// # Order and retries
//
// Records with the same Kafka key run one at a time and in order. Different keys run in parallel, even within a
// partition. A record that waits for a retry stays in memory, and holds up only its own key. Its backoff survives
// restarts and rebalances, and lasts at most 12 hours. [Config].Order and [Config].Retry offer other choices.
//
// # Offsets and rebalances
//
// Once a second, the source commits the offset of each partition's first unfinished record. The commit's metadata lists
// the finished records behind it, which the next owner skips. Records that finished after the last commit come again
// after a crash, and are skipped as duplicates. The broker's lag counts the finished records too, so use
// [Source.Partitions] for metrics.
//
// In a rebalance, running handlers get up to ten seconds to finish. A slower one goes on, and the next owner's copy of
// its record waits for it. The default balancer is cooperative-sticky. For the protocol of Kafka 4 (KIP-848), put
// [kgo.ServerSideBalancer] into [Config].Options on all members of the group.
//
// Stop the workers before you delete and recreate a topic. Before Kafka 3.1, a running worker can take the new
// topic for the old one, and miss records.
//
// # Old records
//
// By default, idempotency keys are remembered for a day longer than the topic's retention.ms, and for at least 29 days.
// So if you reset the group's offsets, completed work is skipped. A compacted or unlimited topic can outlast any such
// time, and needs the consumer's AcceptShortWindow.
//
// A message whose key is not in the store is dead-lettered if it is older than that time, or than 29 days. Its age
// comes from the header Operation-Created-At, or else from the record's timestamp, which the producer sets. To read an
// older backlog for the first time, set the consumer's AcceptOlderThanWindow.
//
// # Dead letters
//
// A dead letter keeps the record's key, value and headers, and gets those of package [deadletter]. Send it back with
// claimonce redrive. If you copy it back yourself, keep all its headers, or it looks new and can run again after its
// key is forgotten.
//
// A record that is too large for the dead-letter topic gets a stub there, which has no value and never runs. So does a
// batch that is corrupt, or larger than 64 MiB after decompression ([kgo.MaxDecompressBatchBytes]). The stub's headers
// say where the original is. Fetch it before the topic's retention ends.
package kafka
