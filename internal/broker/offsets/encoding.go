package offsets

import (
	"cmp"
	"math"
	"math/bits"
	"slices"
	"sort"
)

// Kafka records finish out of order, but a commit names only one offset, the base. This file packs the finished ranges
// above the base into the commit's small metadata, so that the partition's next owner can skip them.
//
// A list of ranges is stored as positive numbers: the count of ranges plus one, and then each range's distance from the
// range before it, and its length. The first distance counts from the offset before the base.
//
// Each number is in Elias gamma code: its n binary digits follow n-1 zeros. So a dense pattern takes about one bit for
// each offset, like a bitmap, and a range of a million takes five bytes.

// encodeDeltas calls f with each number that is stored for the ranges.
func (rs rangeSet) encodeDeltas(base int64, f func(int64)) {
	f(int64(len(rs)) + 1)
	end := base - 1
	for _, r := range rs {
		f(r.from - end)
		f(r.length())
		end = r.to
	}
}

// encodedBits returns how many bits a positive number takes.
func encodedBits(n int64) int { return 2*bits.Len64(uint64(n)) - 1 } //nolint:gosec // It is positive.

// encodedSizeBits returns how many bits the ranges take.
func (rs rangeSet) encodedSizeBits(base int64) (size int) {
	rs.encodeDeltas(base, func(n int64) { size += encodedBits(n) })
	return size
}

// trimToFit returns as many ranges as fit into maxBits bits.
// It prefers long ones, because they save the most redeliveries.
func (rs rangeSet) trimToFit(base int64, maxBits int) rangeSet {
	if rs.encodedSizeBits(base) <= maxBits {
		return rs
	}
	longerFirst := func(a, b doneRange) int {
		return cmp.Or(cmp.Compare(b.length(), a.length()), cmp.Compare(a.from, b.from))
	}
	ranked := slices.SortedFunc(slices.Values(rs), longerFirst)
	upTo := func(rank int) rangeSet {
		return rs.filter(func(r doneRange) bool { return longerFirst(r, ranked[rank]) <= 0 })
	}
	n := sort.Search(len(ranked), func(rank int) bool { return upTo(rank).encodedSizeBits(base) > maxBits })
	if n == 0 {
		return nil
	}
	return upTo(n - 1)
}

// A bitStream writes or reads numbers, from the highest bit of each byte down.
type bitStream struct {
	data []byte
	pos  int // in bits
}

func (s *bitStream) write(n int64) {
	for digit := encodedBits(n) - 1; digit >= 0; digit-- {
		if s.pos%8 == 0 {
			s.data = append(s.data, 0)
		}
		s.data[s.pos/8] |= byte(n>>digit&1) << (7 - s.pos%8)
		s.pos++
	}
}

// read returns 0 if the number is cut off or too large.
func (s *bitStream) read() (n int64) {
	const mostDigits = 63
	for digits := 1; digits > 0; s.pos++ {
		if s.pos == 8*len(s.data) || digits > mostDigits {
			return 0
		}
		n = n<<1 | int64(s.data[s.pos/8]>>(7-s.pos%8)&1)
		if n == 0 {
			digits++
		} else {
			digits--
		}
	}
	return n
}

// readRanges adds one list of ranges to m, and reports whether the list was valid.
func (s *bitStream) readRanges(m *DoneOffsets, forwarded bool) bool {
	count := s.read() - 1
	end := m.Base - 1
	for range count {
		distance := s.read()
		length := s.read()
		if distance == 0 || length == 0 || end > math.MaxInt64-distance-length {
			return false
		}
		from := end + distance
		end = from + length
		m.done = m.done.add(newDoneRange(from, end, forwarded))
	}
	return count >= 0
}
