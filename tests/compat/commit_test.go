package compat_test

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/broker/offsets"
)

// A commit holds the state of a Kafka partition and the metadata that version 0.1 committed for it.
type commit struct {
	Name, TopicID string // TopicID is 16 bytes long.
	Offset        int64  // the committed offset
	Epoch         int32  // the leader epoch of all records
	Records       int64  // number of records read, starting at Offset

	// These fields identify records by their position relative to Offset.
	Open   []int64
	Copied []int64
	Due    map[int64]time.Time

	Metadata string
}

// metadataLimit is the default of the broker's offset.metadata.max.bytes.
const metadataLimit = 4096

func (c commit) topic() [16]byte { return [16]byte([]byte(c.TopicID)) }

// resume decodes metadata as the partition's next owner would. It returns the records that would be delivered and the
// due times of those that are delayed.
func (c commit) resume(metadata string) (delivered []int64, due map[int64]time.Time) {
	finished, delays := offsets.DecodeMetadata(metadata, c.topic(), c.Offset)
	tracker := offsets.New(c.Offset, finished)
	due = map[int64]time.Time{}
	for i := range c.Records {
		if tracker.Add(c.Offset+i, c.Epoch) == offsets.Process {
			delivered = append(delivered, i)
		}
		if at := delays.DueAt(c.Offset+i, time.Time{}); !at.IsZero() {
			due[i] = at
		}
	}
	return delivered, due
}

// If a later version misread an unfinished record as finished, the record would be lost.
func TestVersion01CommitMetadataIsReadable(t *testing.T) {
	t.Parallel()
	for _, c := range read[[]commit](t, "commits.json") {
		delivered, due := c.resume(c.Metadata)
		if !slices.Equal(delivered, c.Open) || !maps.EqualFunc(due, c.Due, time.Time.Equal) {
			t.Errorf("%s: got records %v, due at %v, want %v and %v", c.Name, delivered, due, c.Open, c.Due)
		}
	}
}

// During a rolling deploy, version 0.1 reads the metadata that later versions commit. To change the encoding, increment
// the format version and pin the new format in a new directory.
func TestCommitsAreWrittenAsInVersion01(t *testing.T) {
	t.Parallel()
	for _, c := range read[[]commit](t, "commits.json") {
		tracker := offsets.New(c.Offset, nil)
		var delays offsets.RecordDelays
		for i := range c.Records {
			tracker.Add(c.Offset+i, c.Epoch)
			if slices.Contains(c.Copied, i) {
				tracker.MarkForwarded(c.Offset + i)
			} else if !slices.Contains(c.Open, i) {
				tracker.MarkDone(c.Offset + i)
			}
			if at, waits := c.Due[i]; waits {
				delays = delays.Add(c.Offset+i, at)
			}
		}
		if got := offsets.EncodeMetadata(tracker, delays, c.topic(), metadataLimit); got != c.Metadata {
			t.Errorf("%s: got %q, want %q", c.Name, got, c.Metadata)
		}
	}
}

// After a rollback, a worker may find metadata in a newer format, in which the same bytes could mean something else.
func TestCommitMetadataWithUnknownVersionIsIgnored(t *testing.T) {
	t.Parallel()
	for _, c := range read[[]commit](t, "commits.json") {
		for _, version := range []string{"claimonce2.", "claimonce10.", ""} {
			delivered, due := c.resume(version + strings.TrimPrefix(c.Metadata, "claimonce1."))
			if int64(len(delivered)) != c.Records || len(due) > 0 {
				t.Errorf("%s, version %q: got %d records with %d delays, want all %d with no delay",
					c.Name, version, len(delivered), len(due), c.Records)
			}
		}
	}
}
