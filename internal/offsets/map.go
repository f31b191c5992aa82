package offsets

import (
	"encoding/binary"
	"math/bits"
)

// A Map records which offsets above a base are done.
type Map struct {
	Base int64
	// Epoch is the highest leader epoch of the mapped records. A later leader may have replaced them.
	Epoch int32
	words []uint64 // bit i is set if base+i is done
}

func (m *Map) has(offset int64) bool {
	if offset < m.Base {
		return true // offsets below the base were committed, or finished by this process
	}
	i := offset - m.Base
	return i < int64(len(m.words))*64 && m.words[i>>6]>>(i&63)&1 == 1
}

func (m *Map) end() int64 { return m.Base + int64(len(m.words))*64 }

// Count returns the number of done offsets above the base.
func (m *Map) Count() (n int) {
	for _, w := range m.words {
		n += bits.OnesCount64(w)
	}
	return n
}

// Merge returns the union of two maps of one partition. A nil map is empty.
func Merge(a, b *Map) *Map {
	switch {
	case a == nil:
		return b
	case b == nil:
		return a
	}
	if b.Base < a.Base {
		a, b = b, a
	}
	if len(a.words) == 0 { // this map adds nothing
		return b
	}
	// Take the lower epoch, because one of the maps knows nothing about later records.
	out := &Map{Base: a.Base, Epoch: min(a.Epoch, b.Epoch)}
	end := max(a.end(), b.end())
	if end-out.Base > 2*window { // one of them is long outdated
		return b
	}
	out.words = make([]uint64, (end-out.Base+63)/64)
	for o := out.Base; o < end; o++ {
		if a.has(o) || b.has(o) {
			out.words[(o-out.Base)>>6] |= 1 << ((o - out.Base) & 63)
		}
	}
	return out
}

// Kept returns a map to keep in memory, in case this process gets the partition back.
func (t *Tracker) Kept() *Map {
	if !t.started {
		return nil
	}
	words, epoch := t.known()
	return &Map{Base: t.base, Epoch: epoch, words: words}
}

// known returns the done offsets from the base on, and their highest leader epoch.
// It includes the previous owner's map, which a short ownership would otherwise lose.
func (t *Tracker) known() (words []uint64, epoch int32) {
	words = t.words()
	if t.restored == nil {
		return words, t.epoch
	}
	for o, end := t.next, min(t.restored.end(), t.base+window); o < end; o++ {
		if i := int(o - t.base); t.restored.has(o) {
			for len(words) <= i>>6 {
				words = append(words, 0)
			}
			words[i>>6] |= 1 << (i & 63)
		}
	}
	return words, max(t.epoch, t.restored.Epoch)
}

// words are the bits of the ring from the base on, up to the last that is set.
func (t *Tracker) words() []uint64 {
	out := make([]uint64, (t.Span()+63)/64)
	shift := uint(t.base & 63)
	first := t.base & (window - 1) >> 6
	for i := range out {
		k := (first + int64(i)) & (window/64 - 1)
		out[i] = t.done[k] >> shift
		if shift > 0 {
			out[i] |= t.done[(k+1)&(window/64-1)] << (64 - shift)
		}
	}
	for len(out) > 0 && out[len(out)-1] == 0 {
		out = out[:len(out)-1]
	}
	return out
}

// bytesOf packs the bits into at most room bytes, without trailing zeros.
func bytesOf(words []uint64, room int) []byte {
	out := make([]byte, 0, len(words)*8)
	for _, w := range words {
		out = binary.LittleEndian.AppendUint64(out, w)
	}
	out = out[:min(len(out), room)]
	for len(out) > 0 && out[len(out)-1] == 0 {
		out = out[:len(out)-1]
	}
	return out
}

func fromBytes(data []byte) ([]uint64, error) {
	if len(data) > window/8 {
		return nil, errForeign
	}
	var last [8]byte
	words := make([]uint64, 0, (len(data)+7)/8)
	for len(data) > 0 {
		clear(last[:])
		n := copy(last[:], data)
		words = append(words, binary.LittleEndian.Uint64(last[:]))
		data = data[n:]
	}
	return words, nil
}

// reach returns how many offsets above the base raw covers.
func reach(raw []byte) int {
	if len(raw) == 0 {
		return 0
	}
	return len(raw)*8 - bits.LeadingZeros8(raw[len(raw)-1])
}

// runsOf encodes the lengths of alternating open and done runs as varints. It writes as many pairs as fit into room.
func runsOf(words []uint64, room int) []byte {
	var out []byte
	end := len(words) * 64
	for at := 0; at < end; {
		from := nextBit(words, at, true)
		if from == end {
			break
		}
		to := nextBit(words, from, false)
		//nolint:gosec // Both lengths are positive.
		pair := binary.AppendUvarint(binary.AppendUvarint(nil, uint64(from-at)), uint64(to-from))
		if len(out)+len(pair) > room {
			break
		}
		out = append(out, pair...)
		at = to
	}
	return out
}

// nextBit returns the first position from at whose bit equals set, or a position past the end.
func nextBit(words []uint64, at int, set bool) int {
	for at < len(words)*64 {
		w := words[at>>6]
		if !set {
			w = ^w
		}
		w >>= at & 63
		if w != 0 {
			return at + bits.TrailingZeros64(w)
		}
		at = (at>>6 + 1) << 6
	}
	return len(words) * 64
}

func reachOfRuns(data []byte) (n int) {
	for len(data) > 0 {
		v, size := binary.Uvarint(data)
		n += int(v) //nolint:gosec // runsOf wrote it.
		data = data[size:]
	}
	return n
}

func fromRuns(data []byte) ([]uint64, error) {
	var words []uint64
	at, set := 0, false
	for len(data) > 0 {
		v, size := binary.Uvarint(data)
		if size <= 0 || v > window || at+int(v) > window {
			return nil, errForeign
		}
		data = data[size:]
		end := at + int(v)
		for len(words)*64 < end {
			words = append(words, 0)
		}
		for ; set && at < end; at++ {
			words[at>>6] |= 1 << (at & 63)
		}
		at = end
		set = !set
	}
	return words, nil
}
