package offsets

import (
	"cmp"
	"encoding/binary"
	"slices"
	"time"
)

// A delayedRange delays the records at offsets [first, last] until due, which is in Unix seconds.
type delayedRange struct{ first, last, due int64 }

// RecordDelays tracks when a partition's records may be retried. Kafka cannot delay an individual record, so the
// consumer tracks these times itself and stores them in its commit metadata, where they survive a rebalance.
type RecordDelays []delayedRange

// Add adds a record's due time, rounded up to a whole second.
func (ds RecordDelays) Add(offset int64, due time.Time) RecordDelays {
	return append(ds, delayedRange{offset, offset, due.Add(time.Second - 1).Unix()})
}

// DropExpired removes the delays that have expired or whose offsets are below base, the offset to commit.
func (ds RecordDelays) DropExpired(base int64, now time.Time) RecordDelays {
	return slices.DeleteFunc(ds, func(d delayedRange) bool { return d.last < base || d.due <= now.Unix() })
}

// DueAt returns the later of earliest and the record's due time.
func (ds RecordDelays) DueAt(offset int64, earliest time.Time) time.Time {
	for _, d := range ds {
		if d.first <= offset && offset <= d.last && d.due > earliest.Unix() {
			earliest = time.Unix(d.due, 0)
		}
	}
	return earliest
}

// encode encodes the delays in at most limit characters. If they don't fit, it merges neighboring delays and uses the
// latest of their due times: retrying late only delays a message, but retrying early would use up its attempts too
// fast.
func (ds RecordDelays) encode(topic [16]byte, base int64, limit int) string {
	const minCharsPerGroup = 4 // three bytes in base64
	ds = slices.Clone(ds)
	slices.SortFunc(ds, func(a, b delayedRange) int { return cmp.Compare(a.first, b.first) })
	for groupSize := 1; groupSize < 2*len(ds); groupSize *= 2 {
		if len(ds)/groupSize*minCharsPerGroup > limit {
			continue
		}
		var body []byte
		var prev delayedRange
		for group := range slices.Chunk(ds, groupSize) {
			d := group[0]
			for _, other := range group {
				d.last = max(d.last, other.last)
				d.due = max(d.due, other.due)
			}
			for _, n := range []int64{d.first - prev.first, d.last - d.first, d.due - prev.due} {
				body = binary.AppendVarint(body, n)
			}
			prev = d
		}
		if text := encodeWithChecksum(body, topic, base); len(text) <= limit {
			return text
		}
	}
	return ""
}

// parseDelays reverses encode. It ignores text that is not for this topic and offset.
func parseDelays(text string, topic [16]byte, base int64) (ds RecordDelays) {
	var d delayedRange
	for body := decodeWithChecksum(text, topic, base); len(body) > 0; {
		var n [3]int64
		for i := range n {
			v, size := binary.Varint(body)
			if size <= 0 {
				return nil
			}
			n[i] = v
			body = body[size:]
		}
		d = delayedRange{d.first + n[0], d.first + n[0] + n[1], d.due + n[2]}
		ds = append(ds, d)
	}
	return ds
}
