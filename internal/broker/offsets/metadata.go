package offsets

import (
	"cmp"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"slices"
	"strings"
)

// A Kafka commit holds only the lowest unfinished offset, the base. Its metadata tells the partition's next owner which
// later records are finished (the map) and when waiting records may be retried (the delays). Forwarded records, which
// were copied to another topic, have priority for the limited space: if redelivered, they would be copied again,
// whereas an acked record is deduplicated by the store.
//
// The metadata is a stored format, which tests/compat pins:
//
//	claimonce1.<map>~<delays>
//
// Either part may be empty, and the tilde is left out if there are no delays. Both parts are in base64.
//
//	map     leader epoch (4 bytes), forwarded ranges, acked ranges (see encoding.go), checksum (4 bytes)
//	delays  three varints for each delay, checksum (4 bytes)
//
// A reader ignores metadata that does not begin with its own version prefix. This is safe because relying on the
// committed offset alone loses no records: finished ones are redelivered as duplicates, and delayed ones are retried
// early. A new format must therefore use a new version and never begin with "claimonce1.".
const (
	// versionPrefix also distinguishes our metadata from that of other clients, which store their member name there.
	versionPrefix   = "claimonce1."
	delaysSeparator = "~"
)

const (
	epochSize    = 4
	checksumSize = 4
	// minDelaysChars is the space reserved for delays. It is enough for one due time shared by all delayed records.
	minDelaysChars = 48
	// charsPerDelay is the approximate number of characters that each additional due time takes.
	charsPerDelay = 8
)

// metadataCapacityBits returns the number of bits available for ranges if the metadata can hold limit characters.
func metadataCapacityBits(limit int) int {
	return 8 * (metadataEncoding().DecodedLen(max(limit-len(versionPrefix)-minDelaysChars,
		0)) - epochSize - checksumSize)
}

// MetadataUsage returns the fraction of the commit metadata's capacity that forwarded records occupy. At 1 or above, a
// commit omits some of them. An ack never increases the usage.
func (t *Tracker) MetadataUsage(limit int) float64 {
	if !t.HasForwardedAbove(t.base) {
		return 0
	}
	t.scratch = t.done.forwardedParts(t.scratch[:0])
	return float64(t.scratch.encodedSizeBits(t.base)) / float64(max(metadataCapacityBits(limit), 1))
}

// EncodeMetadata returns the metadata for a commit of the tracker's base, in at most limit characters.
// It returns "" if there is nothing to encode. topic is the topic ID, which changes when a topic is recreated.
func EncodeMetadata(t *Tracker, delays RecordDelays, topic [16]byte, limit int) string {
	const quarter = 4
	text := t.encodeDoneOffsets(topic, limit, min(charsPerDelay*len(delays), limit/quarter))
	text = cmp.Or(text, versionPrefix)
	if delaysText := delays.encode(topic, t.base, limit-len(text)-len(delaysSeparator)); delaysText != "" {
		return text + delaysSeparator + delaysText
	}
	if text == versionPrefix {
		return ""
	}
	return text
}

// DecodeMetadata decodes the metadata of a commit at offset base. Each result is nil unless its checksum confirms that
// it was written for this topic and offset.
func DecodeMetadata(metadata string, topic [16]byte, base int64) (*DoneOffsets, RecordDelays) {
	if !strings.HasPrefix(metadata, versionPrefix) {
		return nil, nil
	}
	doneText, delaysText, _ := strings.Cut(metadata, delaysSeparator)
	finished, _ := parseDoneOffsets(doneText, topic, base) // finished is nil on error.
	return finished, parseDelays(delaysText, topic, base)
}

// encodeDoneOffsets encodes the version prefix and the map in at most limit characters, or returns "" if nothing above
// the base is done. Forwarded ranges have priority. Acked ranges fill the remaining space, minus spare characters that
// are reserved for the delays.
func (t *Tracker) encodeDoneOffsets(topic [16]byte, limit, spare int) string {
	forwarded := t.done.forwardedParts(nil).trimToFit(t.base,
		metadataCapacityBits(limit)-rangeSet{}.encodedSizeBits(t.base))
	acked := t.done.ackedParts().trimToFit(t.base, metadataCapacityBits(limit-spare)-forwarded.encodedSizeBits(t.base))
	if len(forwarded)+len(acked) == 0 {
		return ""
	}
	var stream bitStream
	forwarded.encodeDeltas(t.base, stream.write)
	acked.encodeDeltas(t.base, stream.write)
	epoch := binary.BigEndian.AppendUint32(nil, uint32(t.epoch)) //nolint:gosec // parseDoneOffsets converts it back.
	return versionPrefix + encodeWithChecksum(append(epoch, stream.data...), topic, t.base)
}

// errForeignMetadata means that the metadata belongs to another client, version, topic or offset.
var errForeignMetadata = errors.New("the commit metadata does not describe this topic and offset")

// parseDoneOffsets reverses encodeDoneOffsets.
func parseDoneOffsets(metadata string, topic [16]byte, base int64) (*DoneOffsets, error) {
	text, ok := strings.CutPrefix(metadata, versionPrefix)
	body := decodeWithChecksum(text, topic, base)
	if !ok || len(body) < epochSize || base < 0 {
		return nil, errForeignMetadata
	}
	d := &DoneOffsets{Base: base, Epoch: int32(binary.BigEndian.Uint32(body))} //nolint:gosec // Encoded from an int32.
	stream := bitStream{data: body[epochSize:]}
	if !stream.readRanges(d, true) || !stream.readRanges(d, false) {
		return nil, errForeignMetadata
	}
	return d, nil
}

// encodeWithChecksum appends a checksum to one part of the metadata, and returns it as text.
func encodeWithChecksum(body []byte, topic [16]byte, base int64) string {
	return metadataEncoding().EncodeToString(binary.BigEndian.AppendUint32(body, checksum(body, topic, base)))
}

// decodeWithChecksum reverses encodeWithChecksum. It returns nil for text that is not for this topic and offset.
func decodeWithChecksum(text string, topic [16]byte, base int64) []byte {
	data, err := metadataEncoding().DecodeString(text)
	end := len(data) - checksumSize
	if err != nil || end < 0 || binary.BigEndian.Uint32(data[end:]) != checksum(data[:end], topic, base) {
		return nil
	}
	return data[:end]
}

func metadataEncoding() *base64.Encoding { return base64.RawURLEncoding.Strict() }

// checksum returns the CRC of body, topic and base. Including base invalidates the metadata if a tool changes the
// committed offset but keeps the metadata.
func checksum(body []byte, topic [16]byte, base int64) uint32 {
	offset := binary.BigEndian.AppendUint64(nil, uint64(base)) //nolint:gosec // Only its bits matter.
	return crc32.Checksum(slices.Concat(offset, topic[:], body), crc32.MakeTable(crc32.Castagnoli))
}
