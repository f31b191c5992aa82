package tablescan

import (
	"maps"
	"math"
)

// A ResumePosition records the progress of a scan. It can be saved as JSON and used to resume the scan, even with
// different settings.
//
// It is safe to copy, because its methods never modify the Cursors map in place.
type ResumePosition struct {
	// Segments is the number of parts into which the scan divides the table. It must be at least 1.
	Segments int `json:"segments"`
	// FirstSegment is the segment that the scan reads first.
	FirstSegment int `json:"first,omitempty"`
	// StartedSegments is the number of segments that are in progress or finished.
	StartedSegments int `json:"started"`
	// Cursors holds the cursor of each segment that is in progress.
	Cursors map[int]string `json:"cursors,omitempty"`
	// Scanned counts the records that the store has read, whether or not they matched the query.
	Scanned int64 `json:"scanned"`
}

// Done reports whether all segments are finished.
func (p ResumePosition) Done() bool { return p.StartedSegments >= p.Segments && len(p.Cursors) == 0 }

// SkipSegment returns a copy of p that skips the remaining pages of a segment in progress.
func (p ResumePosition) SkipSegment(segment int) ResumePosition { return p.advanceSegment(segment, "") }

// advanceSegment returns a copy of p with the segment's cursor updated. An empty cursor marks the segment as finished.
func (p ResumePosition) advanceSegment(segment int, cursor string) ResumePosition {
	p.Cursors = maps.Clone(p.Cursors)
	if cursor == "" {
		delete(p.Cursors, segment)
	} else {
		p.Cursors[segment] = cursor
	}
	return p
}

// startSegment starts the next segment and returns the updated position and the segment's number.
func (p ResumePosition) startSegment() (_ ResumePosition, segment int) {
	segment = (p.FirstSegment + p.StartedSegments*segmentStride(p.Segments)) % p.Segments
	cursors := map[int]string{segment: ""}
	maps.Copy(cursors, p.Cursors)
	p.Cursors = cursors
	p.StartedSegments++
	return p, segment
}

// segmentStride returns the distance between consecutively scanned segments. Adjacent segments can share a partition
// and its limited throughput, so the stride uses the golden ratio to spread reads across the table. It is coprime with
// the number of segments, so each segment is visited exactly once. Changing this function would invalidate saved
// positions.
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
