package kafka

import (
	"errors"
	"maps"
	"slices"
	"time"
)

// A record that was forwarded (copied to the dead-letter or Retry topic, or redriven) must not be delivered again. Its
// idempotency key would not stop it: an operation that is out of attempts gets new ones, as after a redrive. But the
// committed offset cannot pass an earlier, unfinished record. So each commit's metadata lists the forwarded offsets
// above it, as ranges. This file keeps that list within the broker's size limit, 4 KiB by default.
//
// When the list is nearly full, the source parks records: it does not deliver them until there is room. Once a handler
// has failed, it would be too late to refuse the dead letter.

// These limits are fractions of the metadata's maximum size.
const (
	// metadataHardLimit is where all but the oldest record wait,
	// because even extending a range takes a few bits.
	// The rest is for the records that the worker holds already.
	metadataHardLimit = 0.8
	// metadataSoftLimit is where records that would start a new range begin to wait.
	metadataSoftLimit = 0.75
	// metadataRedriveLimit is where a redrive stops.
	// It is lower, so that the next redrive still receives every dead letter.
	metadataRedriveLimit = 0.73
	// metadataRedriveAheadLimit is where a redrive stops adding ranges beyond the last forwarded offset. That leaves
	// room to redrive the earlier dead letters that were skipped.
	metadataRedriveAheadLimit = 0.68
)

// updateCommitMetadataUsage updates the partition's metadataUsage. The caller holds mu.
func (s *Source) updateCommitMetadataUsage(p *assignedPartition) {
	p.metadataUsage = p.tracker.MetadataUsage(s.metadataLimit)
}

// mayOverflowCommitMetadata reports whether a commit might not hold the record if it were forwarded.
// The caller holds mu.
func (r *recordDelivery) mayOverflowCommitMetadata() bool {
	if r.part.metadataUsage >= metadataHardLimit {
		first, _, _ := r.part.tracker.CommitOffset()
		return r.offset != first
	}
	return r.part.metadataUsage >= metadataSoftLimit && r.part.tracker.WouldAddRange(r.offset)
}

// scheduleParkedRecord schedules the record at offset, if it is parked and fits into the commit by now.
// The caller holds mu.
func (s *Source) scheduleParkedRecord(p *assignedPartition, offset int64) {
	if r := p.parked[offset]; r != nil && !r.mayOverflowCommitMetadata() {
		delete(p.parked, offset)
		s.scheduleDelivery(r)
	}
}

// checkCommitMetadataCapacity runs once a second.
// It lets parked records go on, and logs the partitions whose commit is full.
func (s *Source) checkCommitMetadataCapacity(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.partitions {
		if p.tracker == nil {
			continue
		}
		s.updateCommitMetadataUsage(p)
		if len(p.parked) > 0 {
			for _, offset := range slices.Sorted(maps.Keys(p.parked)) {
				s.scheduleParkedRecord(p, offset)
			}
		}
		if p.metadataUsage >= metadataSoftLimit && now.Sub(p.fullLoggedAt) >= s.stallAfter {
			p.fullLoggedAt = now
			s.cfg.Logger.Warn("a partition waits: its commit cannot list more dead letters and retries "+
				"between its unfinished records; fix what the oldest records wait for",
				"topic", p.topic, "partition", p.partition, "offset", p.status().Position,
				"open", p.tracker.UnfinishedCount(), "overflow", p.metadataUsage >= 1)
		}
	}
}

var errTooManyRedriveGaps = errors.New("the commit cannot record more gaps between redriven messages; " +
	"redrive the oldest dead letters first; see docs/kafka.md#many-dead-letters")

// canCommitRedrive reports whether a commit has room for one more redriven dead letter.
func (s *Source) canCommitRedrive(r *recordDelivery) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := r.part
	switch {
	case p.metadataUsage < metadataRedriveAheadLimit:
		return true
	case p.metadataUsage < metadataRedriveLimit:
		return p.tracker.HasForwardedAbove(r.offset) || !p.tracker.WouldAddRange(r.offset)
	}
	first, _, _ := p.tracker.CommitOffset()
	return r.offset == first
}
