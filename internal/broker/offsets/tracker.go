package offsets

import (
	"math"
	"slices"
)

// A Tracker determines which offset is safe to commit while a Kafka partition's records finish out of order. It also
// tracks the finished offsets above that one, which are stored in the commit's metadata so that the partition's next
// owner can skip them.
//
// A Tracker belongs to a single assignment of a single partition. It is never reused, so late acks from an earlier
// assignment cannot affect it. It is not safe for concurrent use.
//
// Invariants:
//   - Every offset below base is done, so base is safe to commit. It never decreases.
//   - Every offset in [base, next) is either unfinished or in done, so that interval has at most one range per
//     unfinished offset.
//   - base is unfinished unless it equals next.
//   - At or above next, done holds only offsets that earlier assignments finished. Each commit carries them forward.
type Tracker struct {
	base, next int64 // base is the lowest offset that is not done; next is the highest added offset plus one
	unfinished int   // number of offsets that were added but are not done yet
	epoch      int32 // the highest leader epoch added or restored
	baseEpoch  int32 // epoch of the last done record below base; -1 if unknown
	epochs     []leaderEpochStart
	done       rangeSet // finished offsets at or above base
	scratch    rangeSet // buffer reused by MetadataUsage, which is called for every forwarded record
	started    bool
}

// leaderEpochStart records the offset at which a leader epoch begins.
type leaderEpochStart struct {
	offset int64
	epoch  int32
}

// New returns a Tracker that starts at committed, or at the first record added if committed is negative. The Tracker
// skips the offsets that are marked as done in restored.
func New(committed int64, restored *DoneOffsets) *Tracker {
	t := &Tracker{epoch: -1, baseEpoch: -1}
	if restored != nil {
		t.epoch = restored.Epoch
		// restored.Base is above committed if the last commit failed. The records in between are done, but we don't
		// know which of them were forwarded (see MarkForwarded), so treat them all as forwarded.
		t.done = slices.Clone(restored.done)
		if restored.Base > committed {
			t.done = t.done.add(newDoneRange(0, restored.Base, true))
		}
	}
	if committed >= 0 {
		t.startAt(committed)
	}
	return t
}

// AfterLogTruncation returns a new tracker for a log that was truncated at offset. The new tracker restarts at the base
// and skips only the finished records below offset.
func (t *Tracker) AfterLogTruncation(offset int64) *Tracker {
	done := slices.Clone(t.done).remove(offset, math.MaxInt64)
	restarted := New(t.base, &DoneOffsets{Base: t.base, Epoch: t.epoch, done: done})
	restarted.baseEpoch = t.baseEpoch
	return restarted
}

func (t *Tracker) startAt(offset int64) {
	t.base = offset
	t.next = offset
	t.done = t.done.remove(0, offset)
	t.started = true
}

// A DeliveryDecision tells the caller of [Tracker.Add] what to do with a record.
type DeliveryDecision uint8

// Results of [Tracker.Add].
const (
	Process DeliveryDecision = iota // process the record, then call MarkDone
	Skip                            // the record is already done or was already added
)

// Add registers a fetched record and returns whether to process or skip it. Records must be added in offset order. Gaps
// count as done, because they come from compaction, transaction markers or aborted transactions.
func (t *Tracker) Add(offset int64, epoch int32) DeliveryDecision {
	switch {
	case !t.started:
		t.startAt(offset)
	case offset < t.next:
		return Skip
	}
	if epoch > t.epoch { // A later leader may have replaced the records that earlier assignments have finished.
		t.done = t.done.remove(t.next, math.MaxInt64)
	}
	t.done = t.done.add(doneRange{from: t.next, to: offset})
	t.next = offset + 1
	t.recordEpoch(offset, epoch)
	_, wasDone := t.done.find(offset)
	t.advanceCommitOffset()
	if wasDone {
		return Skip
	}
	t.unfinished++
	return Process
}

// UnmarkDone makes Add return Process for offset even if an earlier assignment finished it.
func (t *Tracker) UnmarkDone(offset int64) {
	if offset >= t.next {
		t.done = t.done.remove(offset, offset+1)
	}
}

// MarkDone marks an offset as done and reports whether the base moved. It ignores a done or unknown offset.
func (t *Tracker) MarkDone(offset int64) bool { return t.markOffsetDone(offset, false) }

// MarkForwarded is like MarkDone, but for a record that was copied to another topic, such as the dead-letter topic. The
// commit metadata must include such a record because it could run again if redelivered, unlike a successful record,
// which is deduplicated by its idempotency key.
func (t *Tracker) MarkForwarded(offset int64) bool { return t.markOffsetDone(offset, true) }

func (t *Tracker) markOffsetDone(offset int64, forwarded bool) bool {
	if _, done := t.done.find(offset); done || offset < t.base || offset >= t.next {
		return false
	}
	t.done = t.done.add(newDoneRange(offset, offset+1, forwarded))
	t.unfinished--
	return t.advanceCommitOffset()
}

// CommitOffset returns the offset to commit and the leader epoch of the record before it, or -1 for an unknown epoch.
// ok is false until the tracker has a starting offset.
func (t *Tracker) CommitOffset() (offset int64, epoch int32, ok bool) {
	return t.base, t.baseEpoch, t.started
}

// NextOffset returns the offset that the tracker expects next, or -1 if it has no starting offset yet. Fetching a
// record below it means that the position was rewound or the log was truncated, and the caller needs a new tracker.
func (t *Tracker) NextOffset() int64 {
	if !t.started {
		return -1
	}
	return t.next
}

// UnfinishedCount returns the number of unfinished records.
func (t *Tracker) UnfinishedCount() int { return t.unfinished }

// DoneAheadCount returns how many offsets above the base are known to be done.
func (t *Tracker) DoneAheadCount() int64 { return t.done.countOffsets() }

// UnreadCount returns how many offsets in [start, end) are neither added nor known to be done.
func (t *Tracker) UnreadCount(start, end int64) int64 {
	start = min(max(start, t.next), end)
	return end - start - (t.done.countOffsetsFrom(start) - t.done.countOffsetsFrom(end))
}

// HasForwardedAbove reports whether any record above offset was forwarded.
func (t *Tracker) HasForwardedAbove(offset int64) bool {
	return slices.ContainsFunc(t.done[t.done.search(offset):], isForwarded)
}

// WouldAddRange reports whether forwarding the unfinished record at offset would increase the number of ranges that a
// commit must include. It is always false for the base, so a partition can always make progress.
func (t *Tracker) WouldAddRange(offset int64) bool {
	before, _ := t.done.find(offset - 1)
	after, _ := t.done.find(offset + 1)
	return offset != t.base && !isForwarded(before) && !isForwarded(after)
}

// NextUnfinishedAfter returns the first unfinished offset after the given offset, which must be done.
func (t *Tracker) NextUnfinishedAfter(offset int64) int64 {
	r, _ := t.done.find(offset)
	return max(r.to, t.base)
}

// advanceCommitOffset moves the base past finished offsets. It stops at next even if an earlier assignment finished
// later records, because a new leader may have replaced them, which cannot be detected until Add sees their epoch.
func (t *Tracker) advanceCommitOffset() bool {
	if len(t.done) == 0 || t.done[0].from > t.base {
		return false
	}
	t.base = min(t.done[0].to, t.next)
	t.done = t.done.remove(0, t.base)
	t.pruneEpochs()
	return true
}

func (t *Tracker) recordEpoch(offset int64, epoch int32) {
	if n := len(t.epochs); n == 0 || t.epochs[n-1].epoch != epoch {
		t.epochs = append(t.epochs, leaderEpochStart{offset, epoch})
	}
	t.epoch = max(t.epoch, epoch)
}

// pruneEpochs forgets the epochs of offsets below base-1. Leaders seldom change, so the list stays short.
func (t *Tracker) pruneEpochs() {
	last := -1
	for i, e := range t.epochs {
		if e.offset < t.base {
			last = i
		}
	}
	if last >= 0 {
		t.baseEpoch = t.epochs[last].epoch
		t.epochs = append(t.epochs[:0], t.epochs[last:]...)
	}
}
