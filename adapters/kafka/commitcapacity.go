package kafka

import (
	"errors"
	"slices"
	"time"
)

// A record that was forwarded (copied to the dead-letter or Retry topic, or redriven) must not be delivered again. Its
// idempotency key would not prevent a rerun, because an operation that has exhausted its attempts is given new ones,
// just as after a redrive. However, the committed offset cannot advance past an earlier unfinished record, so the
// commit metadata lists the ranges of forwarded offsets beyond it. This file keeps that list within the broker's size
// limit, 4 KiB by default.
//
// When the list is nearly full, the source parks records, meaning that it delays their delivery until there is room.
// This has to happen before delivery, because once a handler has failed it is too late to refuse to dead-letter the
// record.

// These limits are fractions of the metadata's maximum size.
const (
	// metadataHardLimit is the usage at which every record except the oldest is parked, because even extending an
	// existing range takes a few bits. The remaining space is reserved for records that the worker already holds.
	metadataHardLimit = 0.8
	// metadataSoftLimit is the usage at which a record is parked if forwarding it would add a new range.
	metadataSoftLimit = 0.75
	// metadataRedriveLimit is the usage at which a redrive stops. It is below metadataSoftLimit so that the next
	// redrive still receives every dead letter.
	metadataRedriveLimit = 0.73
	// metadataRedriveAheadLimit is the usage at which a redrive stops adding ranges beyond the last forwarded offset.
	// This leaves room to redrive earlier dead letters that were skipped.
	metadataRedriveAheadLimit = 0.68
	// metadataRedriveTogetherLimit is the usage at which a redrive starts to send one dead letter at a time, so that
	// the limits above are checked after each. The space up to them holds maxRedrivenTogether ranges.
	metadataRedriveTogetherLimit = 0.5
)

// updateCommitMetadataUsage updates the partition's metadataUsage. The caller holds mu.
func (s *Source) updateCommitMetadataUsage(p *assignedPartition) {
	p.metadataUsage = p.tracker.MetadataUsage(s.metadataLimit)
}

// mayOverflowCommitMetadata reports whether forwarding r could make the commit metadata too large. The caller holds mu.
func (r *recordDelivery) mayOverflowCommitMetadata() bool {
	if r.part.metadataUsage >= metadataHardLimit {
		first, _, _ := r.part.tracker.CommitOffset()
		return r.offset != first
	}
	return r.part.metadataUsage >= metadataSoftLimit && r.part.tracker.WouldAddRange(r.offset)
}

// scheduleParkedRecord schedules the record at offset for delivery if it is parked and the commit metadata now has room
// for it. The caller holds mu.
func (s *Source) scheduleParkedRecord(p *assignedPartition, offset int64) {
	if r := p.parked[offset]; r != nil && !r.mayOverflowCommitMetadata() {
		delete(p.parked, offset)
		s.scheduleDelivery(r)
	}
}

// checkCommitMetadataCapacity releases the parked records that now fit in the commit metadata, and warns about
// partitions whose metadata is nearly full. It runs once a second.
func (s *Source) checkCommitMetadataCapacity(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.partitions {
		if p.tracker == nil {
			continue
		}
		s.updateCommitMetadataUsage(p)
		var fitting []int64 // Usually few of the parked records fit, so sorting all of them would waste time.
		for offset, r := range p.parked {
			if !r.mayOverflowCommitMetadata() {
				fitting = append(fitting, offset)
			}
		}
		slices.Sort(fitting)
		for _, offset := range fitting {
			s.scheduleParkedRecord(p, offset)
		}
		if p.metadataUsage >= metadataSoftLimit && now.Sub(p.fullLoggedAt) >= s.stallAfter {
			p.fullLoggedAt = now
			s.cfg.Logger.Warn("a partition is blocked: its commit metadata has no room to track more dead letters "+
				"and retries; fix whatever is preventing its oldest records from finishing",
				"topic", p.topic, "partition", p.partition, "offset", p.status().Position,
				"open", p.tracker.UnfinishedCount(), "overflow", p.metadataUsage >= 1)
		}
	}
}

var errTooManyRedriveGaps = errors.New("the commit cannot record more gaps between handled dead letters; " +
	"redrive or discard the oldest dead letters first; see docs/dead-letters.md#many-dead-letters")

// canCommitRedrive reports whether the commit metadata has room for one more redriven dead letter.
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

// canCommitRedrivesTogether reports whether the commit metadata of r's partition has room for maxRedrivenTogether more
// dead letters.
func (s *Source) canCommitRedrivesTogether(r *recordDelivery) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.metadataLimit == defaultMetadataLimit && r.part.metadataUsage < metadataRedriveTogetherLimit
}
