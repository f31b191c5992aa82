// Package kafka lets a consumer read Kafka topics as a member of a consumer group. It also provides a [Sender] that
// publishes jobs and outbox messages.
//
//	cfg.Source = kafka.Topic("refunds", kafka.Config{
//		Brokers: []string{"localhost:9092"}, Group: "refunds", DeadLetter: "refunds.dead",
//	})
//
// Producers send the idempotency key in the Idempotency-Key header. The Kafka record key determines only partitioning
// and ordering. You must create the topics yourself; the consumer's startup check reports any that are missing. See
// docs/kafka.md for the full guide.
//
// This package's API is promised: it changes only as docs/upgrading.md allows.
//
// # Order and retries
//
// Within a partition, records with the same Kafka key run one at a time and in order, and records with different keys
// run in parallel. A record that is waiting for a retry stays in memory and blocks only records with the same key. Its
// backoff is capped at 12 hours and usually survives restarts and rebalances. A rebalance loses it after
// dedupe.Unavailable or if the handler is still running, and can lengthen it if very many records are waiting. Use
// [Config].Order and [Config].Retry to change this behavior.
//
// # Offsets and rebalances
//
// Once a second, the source commits the offset of each partition's first unfinished record. The commit metadata lists
// later records that have already finished, so that the partition's next owner can skip them. After a crash, records
// that finished since the last commit are redelivered and skipped as duplicates. The lag that the broker reports
// includes finished records above the committed offset, so use [Source.Partitions] for metrics.
//
// During a rebalance, running handlers get up to ten seconds to finish. A handler that takes longer keeps running, and
// the partition's new owner defers that record until the handler is done. The default balancer is cooperative-sticky.
// To use the newer rebalance protocol (KIP-848), add [kgo.ServerSideBalancer] to [Config].Options on every member of
// the group. franz-go recommends it only on Kafka 4.3 or later, because earlier brokers can reject its commits.
//
// Stop the workers before you delete and recreate a topic. With brokers older than Kafka 3.1, a running worker can
// mistake the new topic for the old one and miss records.
//
// # Old records
//
// A topic can keep a record for its retention.ms plus its segment.ms. By default, idempotency keys are remembered for
// one day longer than that, and for at least 29 days, so completed work is skipped even if you reset the group's
// offsets. A topic with compaction or unlimited retention can keep records longer than any such dedupe window, so
// consuming one requires the consumer's AcceptShortWindow setting.
//
// A message whose key is not in the store is dead-lettered if its age exceeds either the dedupe window or 29 days. The
// age is taken from the Operation-Created-At header if present, and otherwise from the record's timestamp, which the
// producer sets. To process an older backlog for the first time, set the consumer's AcceptOlderThanWindow.
//
// # Dead letters
//
// A dead letter has the original record's key, value and headers, plus the headers defined in package [deadletter].
// Send it back with the claimonce redrive command. If you copy it back yourself, keep all of its headers. Otherwise it
// looks like a new message and can run again once its idempotency key has expired.
//
// If a record is too large for the dead-letter topic, the source writes a stub instead: a dead letter that omits the
// value and can never run. It also writes a stub for a batch that has a valid checksum but is corrupt or exceeds 64 MiB
// after decompression ([kgo.MaxDecompressBatchBytes]). The stub's headers give the location of the original. Fetch the
// original before it expires from its topic.
package kafka
