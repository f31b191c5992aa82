package kafka

import (
	"context"
	"time"
)

// A load is the memory that records take up.
type load struct {
	records int
	bytes   int64
}

func (l load) less(o load) load { return load{l.records - o.records, l.bytes - o.bytes} }

func (l load) with(r *record) load { return load{l.records + 1, l.bytes + int64(r.size)} }

func (l load) without(r *record) load { return l.less(load{}.with(r)) }

// hold counts a record against the memory limits. The caller holds mu.
func (s *Source) hold(r *record) {
	s.held, r.part.held = s.held.with(r), r.part.held.with(r)
}

func (s *Source) forget(r *record) {
	s.held, r.part.held = s.held.without(r), r.part.held.without(r)
	signal(s.room)
}

// mostPolled limits the records of one poll. Larger polls are no faster.
const mostPolled = 500

// awaitRoom waits for room and returns how many records fit, or 0 if ctx has ended.
func (s *Source) awaitRoom(ctx context.Context) int {
	for ctx.Err() == nil {
		s.mu.Lock()
		n := s.roomNow()
		s.mu.Unlock()
		if n > 0 {
			return n
		}
		select {
		case <-s.room:
		case <-ctx.Done():
		}
	}
	return 0
}

// roomNow is how many more records the unpaused partitions may take. A quarter stays free, so that others can go on if
// these get stuck. One record is always allowed, so that no partition starves.
func (s *Source) roomNow() int {
	most := s.open()
	taken := s.held.less(load{s.cfg.MaxRecords, s.cfg.MaxBytes}.less(most))
	if len(s.parts) > 1 {
		most = most.less(load{most.records / 4, most.bytes / 4})
	}
	n := 0
	if most.bytes > taken.bytes {
		n = min(most.records-taken.records, mostPolled)
	}
	if taken.records == 0 {
		n = max(n, 1)
	}
	return max(n, 0)
}

// open returns the memory that paused partitions leave for the others.
func (s *Source) open() load {
	most := load{s.cfg.MaxRecords, s.cfg.MaxBytes}
	for _, p := range s.parts {
		if p.paused {
			most = most.less(p.held)
		}
	}
	return most
}

// measure finds stuck partitions, once a second. A partition is stuck if memory is full, handlers are idle, and it
// holds more than its share of records that will not finish soon.
func (s *Source) measure() {
	s.mu.Lock()
	defer s.mu.Unlock()
	starving := len(s.parts) > 1 && s.roomNow() == 0 && s.ready.empty()
	// Some records may never finish. Their partition must go on when memory is free again, or they would block it.
	roomy := s.held.records <= s.cfg.MaxRecords/2 && s.held.bytes <= s.cfg.MaxBytes/2
	most := s.open()
	for _, p := range s.parts {
		p.pace += (float64(p.finished) - p.pace) / 4
		p.finished = 0
		lasts := float64(p.held.records) / max(p.pace, 0.01) // seconds
		parts := len(s.parts)
		switch {
		case starving && lasts > 10 &&
			(p.held.records > most.records/(2*parts) || p.held.bytes > most.bytes/int64(2*parts)):
			p.stuck = true
		case roomy, lasts < 2, p.held.records <= most.records/(4*parts) && p.held.bytes <= most.bytes/int64(4*parts):
			p.stuck = false
		}
	}
}

// balance pauses partitions while they are stuck or their tracker is full.
// A pause discards fetched records, so a source that is merely busy stops polling instead.
func (s *Source) balance() {
	s.toggling.take() // a pause must not arrive after the partition was taken away
	defer s.toggling.give()
	pause, resume := s.toggles(time.Now())
	if len(pause) > 0 {
		s.client.PauseFetchPartitions(pause)
		signal(s.room)
	}
	if len(resume) > 0 {
		s.client.ResumeFetchPartitions(resume)
	}
}

// betweenToggles is the shortest time between pausing and resuming a partition.
const betweenToggles = time.Second

func (s *Source) toggles(now time.Time) (pause, resume map[string][]int32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.parts {
		if p.left || p.tracker == nil || now.Sub(p.pausedAt) < betweenToggles {
			continue
		}
		switch {
		case !p.paused && (p.stuck || len(p.late) > 0 || p.tracker.Near()):
			pause = with(pause, p.topicPartition)
		case p.paused && !p.stuck && len(p.late) == 0 && p.tracker.Ample():
			resume = with(resume, p.topicPartition)
		default:
			continue
		}
		p.paused, p.pausedAt = !p.paused, now
	}
	return pause, resume
}

func with(all map[string][]int32, tp topicPartition) map[string][]int32 {
	if all == nil {
		all = map[string][]int32{}
	}
	all[tp.topic] = append(all[tp.topic], tp.partition)
	return all
}
