// Package offsets tracks which offsets of a Kafka partition are done when records finish out of order. It does no I/O
// or locking and never reads the clock.
//
// The base is the lowest offset that is not done, which makes it the offset to commit. Because a commit holds a single
// offset, the partition's next owner would redeliver all finished records above it. To avoid that, the commit's
// metadata carries a map of those records. The next owner uses the map only if it is certain to describe the same
// records.
//
// Space in the metadata is limited, and two kinds of finished records compete for it:
//   - An acked record may be left out. The store deduplicates its redelivery, at the cost of one write.
//   - A forwarded record was copied to another topic, such as the dead-letter topic. It has priority, because it would
//     be processed or forwarded again if it were redelivered. The caller must stop forwarding records before they
//     overflow the metadata; see [Tracker.MetadataUsage].
package offsets
