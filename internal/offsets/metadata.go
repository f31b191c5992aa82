package offsets

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"strings"
)

// The metadata of a commit is a stored format, which proof/compat pins:
//
//	claimonce1.<map>~<delays>
//
// Either part may be empty, and the tilde is left out if there are no delays. Both parts are in base64.
//
//	map     checksum (4 bytes), checksum of the topic's id (4), encoding (1), leader epoch (4), runs or bits
//	delays  three varints for each delay, checksum (4 bytes)
//
// A reader ignores all metadata that does not begin with its version. That is safe, because the committed offset
// alone loses nothing: finished records come again as duplicates, and a delayed one is tried early.
// So a new format takes a new version, and must never begin with "claimonce1.".
const (
	// version also tells our metadata from that of other clients, which put their member's name there.
	version      = "claimonce1."
	delaysFollow = "~"
)

// The places of the fields in a map's header.
const (
	checksumSize = 4

	topicAt    = checksumSize
	encodingAt = topicAt + checksumSize
	epochAt    = encodingAt + 1
	headerSize = epochAt + 4
)

// The encodings of a map. The writer takes the one that covers more offsets, or else the shorter.
const (
	asRuns byte = iota
	asBits
)

// Encode returns the metadata for a commit of the tracker's base, in at most limit characters.
// It returns "" if there is nothing to say. topic is the id, which changes when a topic is recreated.
func Encode(t *Tracker, delays Delays, topic [16]byte, limit int) string {
	text := t.encodeMap(topic, limit)
	if text == "" {
		text = version
	}
	if due := delays.encode(topic, t.base, limit-len(text)-len(delaysFollow)); due != "" {
		return text + delaysFollow + due
	}
	if text == version {
		return ""
	}
	return text
}

// Decode reads the metadata of a commit at base. A part is nil unless it certainly describes this topic and offset.
func Decode(metadata string, topic [16]byte, base int64) (*Map, Delays) {
	if !strings.HasPrefix(metadata, version) {
		return nil, nil
	}
	done, due, _ := strings.Cut(metadata, delaysFollow)
	finished, _ := parseMap(done, topic, base) // It is nil after an error.
	return finished, parseDelays(due, topic, base)
}

// FinishedAhead returns how many records beyond a committed offset are finished, according to the commit's metadata.
// Subtract it from a group's lag to count the unfinished records. It returns 0 for the commits of other clients.
func FinishedAhead(topicID [16]byte, offset int64, metadata string) int {
	finished, _ := Decode(metadata, topicID, offset)
	if finished == nil {
		return 0
	}
	return finished.Count()
}

// encodeMap returns the version and the map in at most limit characters, or "" if nothing is done above the base.
// It cuts off the end of a map that does not fit, which is safe.
func (t *Tracker) encodeMap(topic [16]byte, limit int) string {
	words, epoch := t.known()
	room := encoding().DecodedLen(limit-len(version)) - headerSize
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
	out := make([]byte, headerSize, headerSize+len(body))
	binary.BigEndian.PutUint32(out[topicAt:], checksum(topic[:]))
	out[encodingAt] = kind
	binary.BigEndian.PutUint32(out[epochAt:], uint32(epoch)) //nolint:gosec // parseMap converts it back.
	out = append(out, body...)
	binary.BigEndian.PutUint32(out, checksumAt(t.base, out[checksumSize:]))
	return version + encoding().EncodeToString(out)
}

// errForeign means that the metadata belongs to another client, version, topic or offset.
var errForeign = errors.New("the commit's metadata is no map of this topic and offset")

// parseMap reverses encodeMap.
func parseMap(metadata string, topic [16]byte, base int64) (*Map, error) {
	text, ours := strings.CutPrefix(metadata, version)
	data, err := encoding().DecodeString(text)
	if !ours || err != nil || len(data) < headerSize || base < 0 ||
		binary.BigEndian.Uint32(data) != checksumAt(base, data[checksumSize:]) ||
		binary.BigEndian.Uint32(data[topicAt:]) != checksum(topic[:]) {
		return nil, errForeign
	}
	epoch := int32(binary.BigEndian.Uint32(data[epochAt:])) //nolint:gosec // encodeMap wrote an int32.
	m := &Map{Base: base, Epoch: epoch}
	switch data[encodingAt] {
	case asRuns:
		m.words, err = fromRuns(data[headerSize:])
	case asBits:
		m.words, err = fromBytes(data[headerSize:])
	default:
		err = errForeign
	}
	if err != nil {
		return nil, err
	}
	return m, nil
}

func encoding() *base64.Encoding { return base64.RawURLEncoding.Strict() }

// checksumAt covers the base too, so the metadata becomes invalid if a tool moves the offset and keeps the metadata.
func checksumAt(base int64, data []byte) uint32 {
	offset := binary.BigEndian.AppendUint64(nil, uint64(base)) //nolint:gosec // Only its bits matter.
	return crc32.Update(checksum(offset), crc32.MakeTable(crc32.Castagnoli), data)
}

func checksum(data []byte) uint32 { return crc32.Checksum(data, crc32.MakeTable(crc32.Castagnoli)) }
