package offsets

import (
	"cmp"
	"math"
	"math/bits"
	"slices"
	"sort"
)

// Kafka records finish out of order, but a commit holds only one offset, the base. This file packs the finished ranges
// above the base into the commit's size-limited metadata, so that the partition's next owner can skip them.
//
// A list of ranges is stored as a sequence of positive integers: first the number of ranges plus one, and then, for
// each range, its distance from the previous range and its length. The first distance is measured from base-1.
//
// The integers use Elias gamma coding, which writes an n-bit number as n-1 zeros followed by its n bits. A dense
// pattern therefore takes about one bit per offset, like a bitmap, while a range of a million offsets takes five bytes.

// encodeDeltas calls f with each integer in the encoding of rs, in order.
func (rs rangeSet) encodeDeltas(base int64, f func(int64)) {
	f(int64(len(rs)) + 1)
	end := base - 1
	for _, r := range rs {
		f(r.from - end)
		f(r.length())
		end = r.to
	}
}

// encodedBits returns the number of bits needed to encode n, which must be positive.
func encodedBits(n int64) int { return 2*bits.Len64(uint64(n)) - 1 } //nolint:gosec // n is positive.

// encodedSizeBits returns the number of bits needed to encode rs.
func (rs rangeSet) encodedSizeBits(base int64) (size int) {
	rs.encodeDeltas(base, func(n int64) { size += encodedBits(n) })
	return size
}

// trimToFit returns as many ranges as fit into maxBits bits.
// It prefers long ones, because they save the most redeliveries.
func (rs rangeSet) trimToFit(base int64, maxBits int) rangeSet {
	if len(rs) == 0 || rs.encodedSizeBits(base) <= maxBits {
		return rs
	}
	longerFirst := func(a, b doneRange) int {
		return cmp.Or(cmp.Compare(b.length(), a.length()), cmp.Compare(a.from, b.from))
	}
	ranked := slices.Clone(rs)
	slices.SortFunc(ranked, longerFirst)
	// A range takes at least two bits. Drop those that cannot fit, so that the search below doesn't keep visiting them.
	ranked = ranked[:min(len(ranked), max(maxBits/2, 1))]
	rs = rs.filter(func(r doneRange) bool { return longerFirst(r, ranked[len(ranked)-1]) <= 0 })
	upTo := func(rank int) rangeSet {
		return rs.filter(func(r doneRange) bool { return longerFirst(r, ranked[rank]) <= 0 })
	}
	n := sort.Search(len(ranked), func(rank int) bool { return upTo(rank).encodedSizeBits(base) > maxBits })
	if n == 0 {
		return nil
	}
	return upTo(n - 1)
}

// A bitStream reads or writes Elias gamma codes, most significant bit first.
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

// read returns the next number, or 0 if it is truncated or too large.
func (s *bitStream) read() (n int64) {
	const maxDigits = 63
	for digits := 1; digits > 0; s.pos++ {
		if s.pos == 8*len(s.data) || digits > maxDigits {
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

// readRanges decodes one list of ranges into d and reports whether the list was valid.
func (s *bitStream) readRanges(d *DoneOffsets, forwarded bool) bool {
	count := s.read() - 1
	end := d.Base - 1
	for range count {
		distance := s.read()
		length := s.read()
		if distance == 0 || length == 0 || end > math.MaxInt64-distance-length {
			return false
		}
		from := end + distance
		end = from + length
		d.done = d.done.add(newDoneRange(from, end, forwarded))
	}
	return count >= 0
}
