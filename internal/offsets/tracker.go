package offsets

import "math/bits"

// These limits say how far above the base an offset may be. A commit's metadata can hold any pattern within dense, and
// any pattern with few open offsets within the window. So the map always fits.
const (
	window = 1 << 16 // the longest span
	dense  = 1 << 14 // the longest span if many offsets are open
	few    = 900     // open offsets
)

// A Tracker serves one assignment of one partition.
// It is never reused, so late acks from an earlier assignment cannot count. It is not safe for concurrent use.
//
// Invariants:
//   - Every offset below base is done, so base is safe to commit. It never moves back.
//   - From base to next, an offset is open or has its bit in done. All other bits are zero.
//   - base is open unless it equals next, and next-base is at most window. So the ring never wraps onto itself.
type Tracker struct {
	base, next int64 // all below base is done; next is one above the highest offset that was added
	open       int   // added and not done
	epoch      int32 // the highest leader epoch added
	baseEpoch  int32 // epoch of the last done record below base; -1 if unknown
	epochs     []epochFrom
	done       [window / 64]uint64 // ring of offsets from base on; other bits are zero
	restored   *Map                // from an earlier assignment; nil if absent or used up
	started    bool
}

// epochFrom is the leader epoch of records from an offset on.
type epochFrom struct {
	offset int64
	epoch  int32
}

// New starts at committed, or at the first record if committed is negative. It skips offsets that restored marks done.
func New(committed int64, restored *Map) *Tracker {
	t := &Tracker{epoch: -1, baseEpoch: -1, restored: restored}
	if committed >= 0 {
		t.startAt(committed)
	}
	return t
}

func (t *Tracker) startAt(offset int64) {
	t.base = offset
	t.next = offset
	t.started = true
}

// An Admission tells the caller of [Tracker.Add] what to do with a record.
type Admission uint8

// Results of [Tracker.Add].
const (
	Take Admission = iota // process the record, then call Done
	Skip                  // it is done, or was added before
	Full                  // too far above the base; add it again after the base moves
)

// Add takes each record in the partition's order.
// Gaps count as done: they come from compaction, transaction markers or aborted transactions.
func (t *Tracker) Add(offset int64, epoch int32) Admission {
	switch {
	case !t.started:
		t.startAt(offset)
	case offset < t.next:
		return Skip
	}
	if t.open == 0 { // All is done, so the base can jump over a gap of any size.
		t.startAt(offset)
	} else if span := offset + 1 - t.base; span > window || span > dense && t.open >= few {
		return Full
	}
	t.fill(t.next, offset)
	t.next = offset + 1
	t.sawEpoch(offset, epoch)
	if t.wasDone(offset, epoch) {
		t.set(offset)
		t.advance()
		return Skip
	}
	t.open++
	return Take
}

// wasDone asks the map of an earlier assignment. The map is void from the first record with a later leader epoch,
// because that record may have replaced a finished one.
func (t *Tracker) wasDone(offset int64, epoch int32) bool {
	if t.restored == nil {
		return false
	}
	if offset >= t.restored.end() || epoch > t.restored.Epoch {
		t.restored = nil
		return false
	}
	return t.restored.has(offset)
}

// DropRestored forgets which records an earlier assignment has finished.
func (t *Tracker) DropRestored() { t.restored = nil }

// Done marks an offset as done and reports whether the base moved. An offset that is not open is ignored.
func (t *Tracker) Done(offset int64) bool {
	if offset < t.base || offset >= t.next || t.isSet(offset) {
		return false
	}
	t.set(offset)
	t.open--
	return t.advance()
}

// Base returns the offset to commit and the leader epoch of the record before it, or -1 for an unknown epoch.
// ok is false until the tracker knows an offset.
func (t *Tracker) Base() (offset int64, epoch int32, ok bool) { return t.base, t.baseEpoch, t.started }

// Next returns the highest added offset plus one, or -1 before the first.
// A record below it means that the position moved back or the log was truncated. The caller then needs a new tracker.
func (t *Tracker) Next() int64 {
	if !t.started {
		return -1
	}
	return t.next
}

// Open returns the number of unfinished records.
func (t *Tracker) Open() int { return t.open }

// Span is how many offsets there are from the base to the highest that was added.
func (t *Tracker) Span() int { return int(t.next - t.base) }

// Above is how many offsets above the base are known to be done.
func (t *Tracker) Above() int {
	n := t.Span() - t.open
	if t.restored != nil {
		n += t.restored.Count() // or fewer, if some have come again
	}
	return n
}

// Near reports whether the tracker is almost full.
func (t *Tracker) Near() bool {
	span := t.Span()
	return span > window*9/10 || span > dense*9/10 && t.open >= few*9/10
}

// Ample reports whether the tracker has plenty of room.
func (t *Tracker) Ample() bool { return t.Span() <= dense/2 || t.Span() <= window/2 && t.open <= few/2 }

func (t *Tracker) set(offset int64) {
	i := offset & (window - 1)
	t.done[i>>6] |= 1 << (i & 63)
}

func (t *Tracker) isSet(offset int64) bool {
	i := offset & (window - 1)
	return t.done[i>>6]>>(i&63)&1 == 1
}

// fill sets the bits of [from, to). The range must be smaller than the window.
func (t *Tracker) fill(from, to int64) {
	for from < to {
		i := from & (window - 1)
		n := min(64-i&63, to-from)
		t.done[i>>6] |= (^uint64(0) >> (64 - n)) << (i & 63)
		from += n
	}
}

// advance moves the base past done offsets and clears their bits. It stops at next, because no later bit is set.
func (t *Tracker) advance() bool {
	from := t.base
	for t.base < t.next {
		i := t.base & (window - 1)
		room := 64 - int(i&63)
		n := min(bits.TrailingZeros64(^(t.done[i>>6] >> (i & 63))), room)
		t.done[i>>6] &^= (^uint64(0) >> (64 - n)) << (i & 63)
		if n == 0 {
			break
		}
		t.base += int64(n)
		if n < room {
			break
		}
	}
	t.dropEpochs()
	return t.base > from
}

func (t *Tracker) sawEpoch(offset int64, epoch int32) {
	if n := len(t.epochs); n == 0 || t.epochs[n-1].epoch != epoch {
		t.epochs = append(t.epochs, epochFrom{offset, epoch})
	}
	t.epoch = max(t.epoch, epoch)
}

// dropEpochs forgets the epochs of offsets below base-1. Leaders seldom change, so few remain.
func (t *Tracker) dropEpochs() {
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
