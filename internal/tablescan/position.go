package tablescan

import (
	"maps"
	"math"
)

// A ResumePosition says how far a scan has come. It can be stored as JSON, and resumed with other settings.
//
// It is a value: no method changes the map that its copies share.
type ResumePosition struct {
	// Segments is the number of parts into which the scan divides the table. It must be at least 1.
	Segments int `json:"segments"`
	// FirstSegment is the segment that the scan reads first.
	FirstSegment int `json:"first,omitempty"`
	// StartedSegments counts the segments that are open or finished.
	StartedSegments int `json:"started"`
	// Cursors holds the cursor of each segment that is started and not finished.
	Cursors map[int]string `json:"cursors,omitempty"`
	// Scanned counts the records that the store has read, whether or not they matched the query.
	Scanned int64 `json:"scanned"`
}

// Done reports whether no segment is left.
func (p ResumePosition) Done() bool { return p.StartedSegments >= p.Segments && len(p.Cursors) == 0 }

// SkipSegment returns the position without the rest of an open segment.
func (p ResumePosition) SkipSegment(segment int) ResumePosition { return p.advanceSegment(segment, "") }

// advanceSegment moves an open segment to its next cursor. An empty cursor finishes the segment.
func (p ResumePosition) advanceSegment(segment int, cursor string) ResumePosition {
	p.Cursors = maps.Clone(p.Cursors)
	if cursor == "" {
		delete(p.Cursors, segment)
	} else {
		p.Cursors[segment] = cursor
	}
	return p
}

// startSegment opens one more segment.
func (p ResumePosition) startSegment() (_ ResumePosition, segment int) {
	segment = (p.FirstSegment + p.StartedSegments*segmentStride(p.Segments)) % p.Segments
	open := map[int]string{segment: ""}
	maps.Copy(open, p.Cursors)
	p.Cursors = open
	p.StartedSegments++
	return p, segment
}

// segmentStride returns the distance from one segment to the next. Neighboring segments can share a partition, whose
// throughput is limited, and the golden ratio keeps any run of segments far apart. The stride has no factor in common
// with the number of segments, so each is visited once. Stored positions depend on this function.
func segmentStride(segments int) int {
	n := int(float64(segments) / math.Phi)
	for gcd(n, segments) != 1 {
		n++
	}
	return n
}

func gcd(a, b int) int {
	for b != 0 {
		a, b = b, a%b
	}
	return a
}
