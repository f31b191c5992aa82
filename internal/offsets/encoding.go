package offsets

import (
	"cmp"
	"math"
	"math/bits"
	"slices"
	"sort"
)

// A list of runs is stored as positive numbers: the count of runs plus one, and then each run's distance from the run
// before it, and its length. The first distance counts from the offset before the base.
//
// Each number is in Elias gamma code: its n binary digits follow n-1 zeros. So a dense pattern takes about one bit for
// each offset, like a bitmap, and a run of a million takes five bytes.

// numbers calls f with each number that is stored for the runs.
func (rs runs) numbers(base int64, f func(int64)) {
	f(int64(len(rs)) + 1)
	end := base - 1
	for _, r := range rs {
		f(r.from - end)
		f(r.length())
		end = r.to
	}
}

// codeSize returns how many bits a positive number takes.
func codeSize(n int64) int { return 2*bits.Len64(uint64(n)) - 1 } //nolint:gosec // It is positive.

// size returns how many bits the runs take.
func (rs runs) size(base int64) (size int) {
	rs.numbers(base, func(n int64) { size += codeSize(n) })
	return size
}

// fitting returns as many runs as fit into room bits. It prefers long ones, because they save the most redeliveries.
func (rs runs) fitting(base int64, room int) runs {
	if rs.size(base) <= room {
		return rs
	}
	longerFirst := func(a, b run) int {
		return cmp.Or(cmp.Compare(b.length(), a.length()), cmp.Compare(a.from, b.from))
	}
	ranked := slices.SortedFunc(slices.Values(rs), longerFirst)
	upTo := func(rank int) runs { return rs.where(func(r run) bool { return longerFirst(r, ranked[rank]) <= 0 }) }
	n := sort.Search(len(ranked), func(rank int) bool { return upTo(rank).size(base) > room })
	if n == 0 {
		return nil
	}
	return upTo(n - 1)
}

// A bitStream writes or reads numbers, from the highest bit of each byte down.
type bitStream struct {
	data []byte
	at   int // in bits
}

func (s *bitStream) write(n int64) {
	for digit := codeSize(n) - 1; digit >= 0; digit-- {
		if s.at%8 == 0 {
			s.data = append(s.data, 0)
		}
		s.data[s.at/8] |= byte(n>>digit&1) << (7 - s.at%8)
		s.at++
	}
}

// read returns 0 if the number is cut off or too large.
func (s *bitStream) read() (n int64) {
	const mostDigits = 63
	for digits := 1; digits > 0; s.at++ {
		if s.at == 8*len(s.data) || digits > mostDigits {
			return 0
		}
		n = n<<1 | int64(s.data[s.at/8]>>(7-s.at%8)&1)
		if n == 0 {
			digits++
		} else {
			digits--
		}
	}
	return n
}

// readRuns adds one list of runs to m, and reports whether the list was valid.
func (s *bitStream) readRuns(m *Map, copied bool) bool {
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
		m.done = m.done.with(newRun(from, end, copied))
	}
	return count >= 0
}
