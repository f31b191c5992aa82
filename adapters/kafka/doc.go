// Package kafka is a [queue.Source] on Kafka topics: a member of a consumer group.
//
//	queue, err := kafka.Open(ctx, kafka.Config{
//		Brokers: []string{"localhost:9092"}, Group: "refunds", Topics: []string{"refunds"}, DeadLetter: "refunds.dead",
//	})
//
// Nothing here makes a topic: [Open] says which of them are missing.
//
// # Order
//
// Records of one key run one at a time and in order, keys in parallel, also those of one partition. Records without a key wait for nothing.
// [Config].Order has the other choices. A message that is to come again later keeps its key waiting, and no other.
//
// # Position
//
// Kafka keeps one position for each partition: all before it is done. Records get done in any order, so the source counts them, and once a second
// commits the position up to which nothing is missing, with a map of what is done above it in the commit's metadata. After a rebalance the next
// owner passes over those, after a crash all that was done since the last commit comes again, and is answered from its record. The map is a hint: what
// another client wrote there is ignored, and so is a map of a topic that was deleted and made anew. Nor does such a topic get the old one's position: Kafka
// 4.2 refuses it, and older brokers are asked before each commit which topic is there. Before Kafka 3.1 stop the workers before you delete a topic: those
// brokers give out the new one as if it were the old one, and before 2.8 nobody can tell them apart, so that records of the new one may never run.
//
// A partition without a position is read from its start. A group that is to begin elsewhere gets its positions before its first worker starts, as with
// kafka-consumer-groups.sh --reset-offsets.
//
// A message's ID is where its record lies, as in refunds/3/1042: topic, partition, offset. It stays so in the Retry topic.
//
// A broker takes a commit from any member for any partition. This source commits a position only while the partition is its own.
//
// # Rebalances
//
// When a partition is taken away, what has not started goes back at once, and handlers that run get some seconds to end, see [Config].Drain. One that takes
// longer is not cut off: it goes on under the lease of its record, and the next owner's copy waits for it. Nothing is polled during that
// time, so let [Config].Drain be short. The cooperative-sticky balancer is the default, which takes away only what moves; all members of a group must have the same.
// [kgo.ServerSideBalancer] in [Config].Options chooses the newer protocol of Kafka 4, KIP-848.
//
// # Memory
//
// What is read and not done is bounded by [Config].MaxRecords and MaxBytes. A source that is full does not poll; it stays a member of its group however
// long its handlers take. Partitions are paused only where their records are stuck and take the room from others, or where their position lags by more than
// 65,536 records, or 16,384 if more than 900 of them are open. A position that stands still for [Config].StallAfter is
// logged, and told to [Config].OnStall, but not while the consumer asks for nothing and has nothing, as in a pause.
//
// # Delay
//
// A message that waits for its next attempt does so in memory. With [Config].Retry, a topic of the group's own, what waits longer than [Config].ParkFor,
// or while over a quarter of MaxRecords wait, goes there with the time at which it is due, its position moves on, and its key goes on without it: it
// comes out of order, and may run beside others. A message in the Retry topic may come later than it is due if many lie before it.
// Without that topic, a message whose outcome is unknown is dead-lettered after
// 15 minutes, not after a day, unless the consumer's PendingBound says otherwise.
//
// The delay after a failed attempt survives restarts and rebalances, because each commit carries the due times.
// A crash loses the delays set since the last commit. About 600 due times fit for each partition, fewer beside a large
// map. Beyond that, neighbouring records share their latest due time.
//
// # Dead letters
//
// A dead letter has key, value and headers of the record, a value that is null stays so, and beside them why it is there and where it was: see [HeaderReason]
// and the others. The record counts as done when the copy is accepted. To run one again, use `claimonce redrive`, or copy it back to its topic with all its
// headers: it is then as old as it is, not as young as its copy.
//
// # Stubs
//
// If the dead-letter topic refuses a copy as too large, it gets a stub: a dead letter with [HeaderStub] and no value.
// The key and the producer's headers are left out too if they don't fit. A stub never runs. [HeaderSource] says where
// the record is; fetch it before its topic's retention ends.
//
// A batch that is damaged, or larger than 64 MiB after decompression, gets one stub that names its offsets. None of its
// records runs. Reading goes on once the stub is written. To change the limit, put [kgo.MaxDecompressBatchBytes] into
// [Config].Options. Lower it if you don't trust your producers: a fetch can take several times the limit in memory for
// each partition, on top of MaxBytes.
//
// # Window
//
// The records of operations must outlive those of the topic, so the consumer's window is by default a day longer than the topics' retention.ms. A topic that
// is compacted, or keeps all, has no end: the consumer then asks for AcceptShortWindow with a reason. Kafka deletes whole segments, so a record can stay for
// longer than its topic's retention; one that is older than the window is refused, not run.
//
// A position that an operator moves back makes all after it come again, and each is answered from its record: nothing runs twice. To run them again on
// purpose, give the consumer another operation name, such as refund-replay-1.
//
// # Calls
//
// An ack costs no call. There is one commit a second for all partitions, before Kafka 4.2 with a question about their topics, a fetch each half second from an
// idle broker, and each ten seconds a question where partitions end. A dead letter or a copy for the Retry topic is one produce.
//
// # Sending
//
// What operations have to say when they took effect a [Sender] sends to topics: replies, or the next piece of work. It has a client of its own, so close it
// after the consumer's Run.
package kafka
