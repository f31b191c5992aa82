package offsets

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"math/bits"
	"strings"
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

// prefix tells our metadata from anybody else's: other clients put their member's name there.
const prefix = "claimonce1."

const (
	asRuns byte = iota
	asBits
)

func encoding() *base64.Encoding { return base64.RawURLEncoding.Strict() }

// head is the size of the header: checksum, topic id, encoding and epoch.
const head = 4 + 4 + 1 + 4

// Metadata encodes the map for a commit in at most limit characters, or returns "" if nothing is done above the base.
// It cuts off the end of a map that does not fit, which is safe. topic is the id, which changes on recreation.
func (t *Tracker) Metadata(topic [16]byte, limit int) string {
	words, epoch := t.known()
	room := encoding().DecodedLen(limit-len(prefix)) - head
	if len(words) == 0 || room <= 0 {
		return ""
	}
	kind, body := asRuns, runsOf(words, room)
	raw := bytesOf(words, room)
	if reach(raw) > reachOfRuns(body) || reach(raw) == reachOfRuns(body) && len(raw) < len(body) {
		kind, body = asBits, raw
	}
	if len(body) == 0 {
		return ""
	}
	out := make([]byte, head, head+len(body))
	binary.BigEndian.PutUint32(out[4:], checksum(topic[:]))
	out[8] = kind
	binary.BigEndian.PutUint32(out[9:], uint32(epoch)) //nolint:gosec // as it is
	out = append(out, body...)
	binary.BigEndian.PutUint32(out, sum(t.base, out[4:]))
	return prefix + encoding().EncodeToString(out)
}

// sum covers the base too, so the map becomes invalid if a tool moves the offset and keeps the metadata.
func sum(base int64, data []byte) uint32 {
	var b [8]byte
	binary.BigEndian.PutUint64(b[:], uint64(base)) //nolint:gosec // as it is
	return crc32.Update(checksum(b[:]), crc32.MakeTable(crc32.Castagnoli), data)
}

func checksum(data []byte) uint32 { return crc32.Checksum(data, crc32.MakeTable(crc32.Castagnoli)) }

// ErrForeign means that the metadata belongs to another client, topic or offset. The caller ignores such metadata.
var ErrForeign = errors.New("the commit's metadata is no map of this topic and offset")

// Parse reads a commit's metadata.
func Parse(metadata string, topic [16]byte, base int64) (*Map, error) {
	text, ours := strings.CutPrefix(metadata, prefix)
	data, err := encoding().DecodeString(text)
	if !ours || err != nil || len(data) < head || base < 0 ||
		binary.BigEndian.Uint32(data) != sum(base, data[4:]) ||
		binary.BigEndian.Uint32(data[4:]) != checksum(topic[:]) {
		return nil, ErrForeign
	}
	m := &Map{Base: base, Epoch: int32(binary.BigEndian.Uint32(data[9:]))} //nolint:gosec // as it was
	switch data[8] {
	case asRuns:
		m.words, err = fromRuns(data[head:])
	case asBits:
		m.words, err = fromBytes(data[head:])
	default:
		err = ErrForeign
	}
	if err != nil {
		return nil, err
	}
	return m, nil
}

// DelaysFollow separates the two parts of a commit's metadata.
const DelaysFollow = "~"

// FinishedAhead returns how many records beyond a committed offset are finished, according to the commit's metadata.
// Subtract it from a group's lag to count the unfinished records. It returns 0 for the commits of other clients.
func FinishedAhead(topicID [16]byte, offset int64, metadata string) int {
	done, _, _ := strings.Cut(metadata, DelaysFollow)
	finished, err := Parse(done, topicID, offset)
	if err != nil {
		return 0
	}
	return finished.Count()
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
		return nil, ErrForeign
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
		out, at = append(out, pair...), to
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
		if w >>= at & 63; w != 0 {
			return at + bits.TrailingZeros64(w)
		}
		at = (at>>6 + 1) << 6
	}
	return len(words) * 64
}

func reachOfRuns(data []byte) (n int) {
	for len(data) > 0 {
		v, size := binary.Uvarint(data)
		n, data = n+int(v), data[size:] //nolint:gosec // made by runsOf
	}
	return n
}

func fromRuns(data []byte) ([]uint64, error) {
	var words []uint64
	at, set := 0, false
	for len(data) > 0 {
		v, size := binary.Uvarint(data)
		if size <= 0 || v > window || at+int(v) > window {
			return nil, ErrForeign
		}
		data = data[size:]
		end := at + int(v)
		for len(words)*64 < end {
			words = append(words, 0)
		}
		for ; set && at < end; at++ {
			words[at>>6] |= 1 << (at & 63)
		}
		at, set = end, !set
	}
	return words, nil
}
