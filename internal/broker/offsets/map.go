package offsets

import (
	"slices"
	"sort"
)

// Kafka records finish out of order, but a commit holds only the lowest unfinished offset, the base. This file
// represents the finished offsets above the base as a set of ranges, called the map. The map is stored in the commit's
// metadata so that the partition's next owner can skip those offsets.
//
// Space in the metadata is limited. An acked record may be omitted, because the store deduplicates its redelivery. A
// forwarded record (one that was copied to another topic, such as the dead-letter topic) must be included, or it would
// be copied again.

// A doneRange is a half-open range [from, to) of finished offsets.
type doneRange struct {
	from, to int64
	// forwarded spans the range's first through last forwarded records, and is the part that a commit must include. It
	// covers any acked records in between, so that a million dead letters between two unfinished records take only a
	// few bytes. It excludes acked records at either end, so that an ack never increases the space required.
	forwarded forwardedSubrange
}

// A forwardedSubrange is the part of a doneRange that spans its forwarded records, or the zero value if there are none.
type forwardedSubrange struct{ from, to int64 }

func newDoneRange(from, to int64, forwarded bool) doneRange {
	if forwarded {
		return doneRange{from, to, forwardedSubrange{from, to}}
	}
	return doneRange{from: from, to: to}
}

// merge returns the union of two adjacent or overlapping ranges.
func (r doneRange) merge(other doneRange) doneRange {
	if !isForwarded(r) {
		r.forwarded = other.forwarded
	} else if isForwarded(other) {
		r.forwarded = forwardedSubrange{
			min(r.forwarded.from, other.forwarded.from), max(r.forwarded.to, other.forwarded.to),
		}
	}
	return doneRange{min(r.from, other.from), max(r.to, other.to), r.forwarded}
}

// slice returns the part [from, to) of the range.
func (r doneRange) slice(from, to int64) doneRange {
	if forwarded := (forwardedSubrange{
		max(r.forwarded.from, from), min(r.forwarded.to, to),
	}); forwarded.from < forwarded.to {
		return doneRange{from, to, forwarded}
	}
	return doneRange{from: from, to: to}
}

func (r doneRange) length() int64 { return r.to - r.from }

// A rangeSet is a sorted list of non-empty ranges that are neither adjacent nor overlapping.
type rangeSet []doneRange

// search returns the index of the first range that ends after offset.
func (rs rangeSet) search(offset int64) int {
	return sort.Search(len(rs), func(i int) bool { return rs[i].to > offset })
}

// find returns the range that contains offset.
func (rs rangeSet) find(offset int64) (_ doneRange, ok bool) {
	if i := rs.search(offset); i < len(rs) && rs[i].from <= offset {
		return rs[i], true
	}
	return doneRange{}, false
}

// add inserts r in place, merging it with any adjacent or overlapping ranges.
func (rs rangeSet) add(r doneRange) rangeSet {
	if r.from >= r.to {
		return rs
	}
	first := rs.search(r.from - 1)
	end := first
	for ; end < len(rs) && rs[end].from <= r.to; end++ {
		r = r.merge(rs[end])
	}
	if first == end {
		return slices.Insert(rs, first, r)
	}
	rs[first] = r
	return rs.cut(first+1, end)
}

// cut deletes the ranges rs[i:j] in place, by moving whichever side is shorter. A backlog finishes from its beginning,
// so always moving the later ranges would take quadratic time.
func (rs rangeSet) cut(i, j int) rangeSet {
	if i == j || i >= len(rs)-j {
		return slices.Delete(rs, i, j)
	}
	copy(rs[j-i:j], rs[:i])
	return rs[j-i:]
}

// remove removes the offsets in [from, to) in place.
func (rs rangeSet) remove(from, to int64) rangeSet {
	first := rs.search(from)
	end := first
	for end < len(rs) && rs[end].from < to {
		end++
	}
	if first == end {
		return rs
	}
	left := rs[first].slice(rs[first].from, from)
	right := rs[end-1].slice(to, rs[end-1].to)
	return rs.cut(first, end).add(left).add(right)
}

// filter returns a copy with only the ranges that keep accepts.
func (rs rangeSet) filter(keep func(doneRange) bool) (kept rangeSet) {
	for _, r := range rs {
		if keep(r) {
			kept = append(kept, r)
		}
	}
	return kept
}

func isForwarded(r doneRange) bool { return r.forwarded != forwardedSubrange{} }

// forwardedParts appends the forwarded subranges, which a commit must include, to parts.
func (rs rangeSet) forwardedParts(parts rangeSet) rangeSet {
	for _, r := range rs {
		if isForwarded(r) {
			parts = append(parts, newDoneRange(r.forwarded.from, r.forwarded.to, true))
		}
	}
	return parts
}

// ackedParts returns the subranges that contain only acked records and may be omitted from a commit.
func (rs rangeSet) ackedParts() (parts rangeSet) {
	for _, r := range rs {
		if isForwarded(r) {
			parts = parts.add(r.slice(r.from, r.forwarded.from)).add(r.slice(r.forwarded.to, r.to))
		} else {
			parts = append(parts, r)
		}
	}
	return parts
}

func (rs rangeSet) countOffsets() (n int64) {
	for _, r := range rs {
		n += r.length()
	}
	return n
}

func (rs rangeSet) countOffsetsFrom(offset int64) (n int64) {
	for _, r := range rs[rs.search(offset):] {
		n += r.to - max(r.from, offset)
	}
	return n
}

// A DoneOffsets records which offsets above a base are done. All offsets below the base are done too.
type DoneOffsets struct {
	Base int64
	// Epoch is the highest leader epoch of the records in the map. After a log truncation, a later leader may have
	// written other records at the same offsets, and those must not be skipped.
	Epoch int32
	done  rangeSet
}

// MergeDoneOffsets returns the union of two maps for the same partition. A nil map is treated as empty.
//
// If their epochs differ, it returns only the map with the later epoch. A union would be valid only up to the earlier
// epoch, so the later map's forwarded records would be lost.
func MergeDoneOffsets(a, b *DoneOffsets) *DoneOffsets {
	switch {
	case a == nil:
		return b
	case b == nil, a.Epoch > b.Epoch:
		return a
	case b.Epoch > a.Epoch:
		return b
	}
	done := slices.Clone(a.done)
	for _, r := range b.done {
		done = done.add(r)
	}
	base := max(a.Base, b.Base)
	return &DoneOffsets{Base: base, Epoch: a.Epoch, done: done.remove(0, base)}
}

// Snapshot returns a copy of the finished offsets, to be kept in memory in case the partition is reassigned to this
// process.
func (t *Tracker) Snapshot() *DoneOffsets {
	if !t.started {
		return nil
	}
	return &DoneOffsets{Base: t.base, Epoch: t.epoch, done: slices.Clone(t.done)}
}
