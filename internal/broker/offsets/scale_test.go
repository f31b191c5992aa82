package offsets_test

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/broker/offsets"
)

// waitingRecords is about as many small records as a default worker holds.
const waitingRecords = 100_000

// newAlternatingTracker returns a tracker in which every second record is waiting, and the delays of those records.
func newAlternatingTracker() (*offsets.Tracker, offsets.RecordDelays) {
	tracker := offsets.New(0, nil)
	var delays offsets.RecordDelays
	for i := range int64(waitingRecords) {
		tracker.Add(2*i, 0)
		tracker.Add(2*i+1, 0)
		tracker.MarkDone(2*i + 1)
		delays = delays.Add(2*i, time.Unix(1_800_000_000+i, 0))
	}
	return tracker, delays
}

func BenchmarkDrainFullTracker(b *testing.B) {
	for b.Loop() {
		tracker, _ := newAlternatingTracker()
		for i := range int64(waitingRecords) {
			tracker.MarkDone(2 * i)
		}
	}
}

func BenchmarkEncodeFullTracker(b *testing.B) {
	tracker, delays := newAlternatingTracker()
	for b.Loop() {
		offsets.EncodeMetadata(tracker, delays, [16]byte{}, 4096)
	}
}

func TestMetadataOfAFullTrackerFitsAndSkipsNoWaitingRecord(t *testing.T) {
	t.Parallel()
	tracker, delays := newAlternatingTracker()
	const deadLetter = 2*waitingRecords - 2
	tracker.MarkForwarded(deadLetter)
	text := offsets.EncodeMetadata(tracker, delays, [16]byte{}, 4096)
	done, restored := offsets.DecodeMetadata(text, [16]byte{}, 0)
	if len(text) > 4096 || len(restored) == 0 {
		t.Fatalf("got %d characters with %d delays, want at most 4096 with some delays", len(text), len(restored))
	}
	next := offsets.New(0, done)
	for offset := range int64(2 * waitingRecords) {
		isSkipped := next.Add(offset, 0) == offsets.Skip
		if offset%2 == 0 && isSkipped != (offset == deadLetter) {
			t.Fatalf("offset %d is skipped: got %t, want %t", offset, isSkipped, !isSkipped)
		}
	}
}
