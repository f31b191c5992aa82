package kafka

import (
	"errors"
	"time"
)

var errMemoryFull = errors.New("the worker's memory is full of records that are waiting for a retry; " +
	"fix what they are waiting for, or raise MaxBytes (and MaxRecords, if it is set) in kafka.Config")

// detectStoppedFetching records which partitions have unread records that waiting records keep from being fetched. It
// runs once a second.
//
// A healthy backlog on a few keys also fills the memory, and can pause its partition for an hour. It does not count,
// because its records are queued behind handlers that are running for the first time. Nor does the Retry topic, where
// records are meant to wait.
func (s *Source) detectStoppedFetching(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	isFull := s.remainingRecordCapacity() == 0 && now.Sub(s.lastFetchedAt) > time.Second
	isConsumerPaused := s.isConsumerPaused(now)
	var waiting *waitingRecords // counted only if needed, because that visits every lane
	for _, p := range s.partitions {
		var err error
		if (isFull || p.paused) && !isConsumerPaused && !p.isRetryTopic && p.hasUnreadRecords() {
			if waiting == nil {
				waiting = s.countWaitingRecords(now)
			}
			if p.paused && waiting.byPartition[p] > p.buffered.records/2 ||
				!p.paused && waiting.total > s.buffered.records/2 {
				err = errMemoryFull
			}
		}
		p.memoryTrouble.record(err)
	}
}

func (p *assignedPartition) hasUnreadRecords() bool {
	return !p.revoked && p.tracker != nil && max(p.nextOffset(), p.startOffset) < p.endOffset
}

// waitingRecords counts the records that are being retried or are parked, and those that are queued behind them.
type waitingRecords struct {
	byPartition map[*assignedPartition]int
	total       int
}

// countWaitingRecords includes a lane whose head is being retried at this moment, so that each brief attempt does not
// restart the alert's timer. The caller holds mu.
func (s *Source) countWaitingRecords(now time.Time) *waitingRecords {
	w := &waitingRecords{byPartition: map[*assignedPartition]int{}}
	for _, r := range s.delayed.records {
		if r.lane == nil {
			w.byPartition[r.part]++
		}
	}
	for _, p := range s.partitions {
		n := w.byPartition[p]
		for _, r := range p.parked {
			if r.lane == nil {
				n++
			}
		}
		for _, l := range p.lanes {
			if head := l.queue[0]; head.dueAt.After(now) || head.receiveCount > 1 || p.parked[head.offset] != nil {
				n += len(l.queue)
			}
		}
		w.byPartition[p] = n
		w.total += n
	}
	return w
}
