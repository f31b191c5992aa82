// Package kafka is a [queue.Source] on Kafka topics, as a member of a consumer group.
//
//	Source: kafka.Topic("refunds", kafka.Config{
//		Brokers: []string{"localhost:9092"}, Group: "refunds", DeadLetter: "refunds.dead",
//	}),
//
// The package creates no topics. The consumer's start says which ones are missing.
//
// This package's API is promised: it changes only as docs/upgrading.md allows.
//
// # Several topics
//
// [Config].MoreTopics adds topics to the source. They share the group, the dead-letter topic and the Retry topic.
// A message's Topic is the one that it was sent to, also after a stay in the Retry topic.
//
// A worker never runs a retry from a topic that it does not read. The record waits 30 minutes after it is due, so that
// a deploy can bring a worker that reads the topic. Then it is dead-lettered.
//
// docs/kafka.md is the guide to several topics, tombstones and Protobuf.
//
// # Order
//
// Records of one key run one at a time and in order. Different keys run in parallel, even within a partition.
// Records without a key never wait. A delayed message holds up only its own key. [Config].Order has other choices.
//
// # Position
//
// Records finish in any order, but Kafka stores one offset per partition. Once a second, the source commits the offset
// of the first unfinished record: the position. The commit's metadata holds a map of the finished records above it,
// which the next owner skips. After a crash, records finished since the last commit come again and count as duplicates.
// The source commits only while it owns the partition.
//
// An unfinished record does not stop the other keys of its partition. If the map grows too large, the commit leaves out
// acked records, and the store deduplicates them after a rebalance. Records that went to the dead-letter topic or the
// Retry topic come first. If those nearly fill the map, the partition waits and logs a warning.
// docs/kafka.md has the limits.
//
// The source ignores metadata from other clients. A recreated topic gets neither the old map nor the old position:
// Kafka 4.2 rejects the commit, and older brokers are asked for the topic's id first. Before Kafka 3.1, stop the
// workers before you delete a topic. Those brokers serve the new topic as if it were the old one. Before 2.8 nobody can
// tell them apart, so new records may never run. With newer brokers, only a new process reads a recreated topic.
// The source then reports that it is stuck, so its worker is no longer live.
//
// A partition without a position is read from its start. To begin elsewhere, set the group's offsets before its first
// worker starts, for example with kafka-consumer-groups.sh --reset-offsets.
//
// A message's ID is its topic, partition and offset, as in refunds/3/1042. It keeps that ID in the Retry topic.
//
// # Rebalances
//
// When a partition is revoked, unstarted messages go back at once. Running handlers get 10 s to finish, or a quarter
// of [kgo.RebalanceTimeout] if that is less. The source does not poll meanwhile.
// A slower handler goes on under its lease, and the next owner's copy waits for it.
//
// If the broker rejects a partition's committed offset, the source asks again every ten seconds, without limit.
// Its other partitions go on meanwhile.
//
// All members of a group must use the same balancer. The default is cooperative-sticky, which revokes only partitions
// that move. Put [kgo.ServerSideBalancer] into [Config].Options for the protocol of Kafka 4 (KIP-848).
//
// # Memory
//
// [Config].MaxRecords and MaxBytes limit the unfinished records. A full source stops polling but stays in its group,
// however long its handlers take. It pauses a partition whose waiting records take memory from others.
//
// If a position stands still for five minutes, the source logs a warning, unless the consumer pauses.
// [Source.Partitions] has the same facts for metrics.
//
// # Delay
//
// A message waits for its next attempt in memory. If you set [Config].Retry, it moves to that topic when its delay
// exceeds 30 s, or when over a quarter of MaxRecords wait. It then blocks neither the commit nor its key,
// so it comes out of order and may run beside others of its key. A backlog in the Retry topic can make it late.
//
// Without a Retry topic, a message with an unknown outcome blocks its key for up to the consumer's UnknownTimeout.
//
// The delay after a failed attempt survives restarts and rebalances, because each commit carries the due times. A crash
// loses the delays set since the last commit. About 600 due times fit for each partition, fewer beside a large map.
// Beyond that, neighboring records share their latest due time.
//
// A delay lasts at most 12 hours, as on SQS. A later due time in a header or a commit is ignored.
//
// # Dead letters
//
// A dead letter keeps the record's key, value (even null) and headers.
// The record is done once the copy is accepted. Package [deadletter] lists the headers that the copy gets, such as
// Claimonce-Reason. Producers must not use their prefix.
//
// To run it again, use `claimonce redrive`, which returns each dead letter to its own topic. Or copy it back with all
// its headers, so that it keeps its age.
//
// # Stubs
//
// If the dead-letter topic rejects a copy as too large, it gets a stub: a dead letter with Claimonce-Stub and no value.
// The key and the producer's headers are left out too if they don't fit. A stub never runs. Claimonce-Source says where
// the record is; fetch it before its topic's retention ends.
//
// A batch that is corrupt, or larger than 64 MiB after decompression, gets one stub that names its offsets. None of its
// records runs. Reading goes on once the stub is written. To change the limit, put [kgo.MaxDecompressBatchBytes] into
// [Config].Options. Lower it if you don't trust your producers: a fetch can take several times the limit in memory for
// each partition, on top of MaxBytes.
//
// # Window
//
// The window is how long the store remembers an idempotency key.
// An operation's record must outlive its message, so the default window is a day longer than the topic's retention.ms,
// and at least 29 days. A longer retention therefore never lets a replay run finished work again.
// For a compacted or unlimited topic, the consumer requires AcceptShortWindow with a reason.
// Kafka deletes whole segments, so a message can outlast the retention. A message without a record is rejected
// if it is older than the window or than 29 days. To read an older backlog for the first time, set the consumer's
// AcceptOlderThanWindow.
//
// The age comes from the header Operation-Created-At, or else from the record's timestamp, which the producer sets.
// If that is the time of a business event, new records can be rejected: see docs/kafka.md.
//
// If you move a position back, the later messages come again as duplicates, and nothing runs twice.
// To rerun them on purpose, give the consumer another operation name, such as refund-replay-1.
//
// # Calls
//
// An ack costs no call. The source commits all partitions once a second, with one more call before Kafka 4.2.
// It fetches from an idle broker twice a second, and makes two calls for end offsets every ten seconds.
// A dead letter or a copy for the Retry topic takes one produce.
//
// # Sending
//
// A [Sender] publishes outbox messages to topics.
package kafka
