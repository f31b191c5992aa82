package kafka

import (
	"fmt"
	"time"

	"github.com/claimonce/claimonce/adapters/kafka/internal/offsets"
)

type topicPartition struct {
	topic     string
	partition int32
}

func (tp topicPartition) String() string { return fmt.Sprintf("%s/%d", tp.topic, tp.partition) }

// A partition is one assignment of a partition to this worker. When it ends another object takes its place: what comes late from handlers of the
// earlier assignment must not count in the new one. Guarded by the source's mutex.
type partition struct {
	topicPartition

	source  *Source
	retries bool // it is of the Retry topic
	topicID [16]byte
	tracker *offsets.Tracker // nil until the committed offset is known
	lines   map[string]*line
	late    []*record     // polled when the tracker had no room; to be admitted when it has
	gone    chan struct{} // closed when the partition is taken away: what has not started is no longer this worker's
	left    bool          // the same, for those who hold the mutex
	endedAt time.Time
	fault   error // why the client has stopped reading the partition

	delays    offsets.Delays // set by this assignment
	inherited offsets.Delays // set by earlier owners

	held load  // what is in memory of it
	out  load  // of that, what is handed out
	last int64 // the highest offset that was polled, -1 before the first
	end  int64 // the high watermark, as last heard

	committed int64     // -1: not known
	dirty     bool      // something was done since the last commit
	movedAt   time.Time // when the position moved last, had something to wait for, or the consumer was paused
	toldAt    time.Time // of a position that stands still
	paused    bool
	pausedAt  time.Time // when that was changed last
	stuck     bool      // see measure
	finished  int       // records, since that was last asked
	pace      float64   // of them, in a second
}

func (s *Source) newPartition(tp topicPartition) *partition {
	return &partition{
		topicPartition: tp, source: s, retries: tp.topic == s.cfg.Retry, topicID: s.facts.ids[tp.topic], lines: map[string]*line{},
		gone: make(chan struct{}), last: -1, committed: -1, movedAt: time.Now(),
	}
}

// next is the offset that is read next, or a lower one that holds no record; -1: not known.
func (p *partition) next() int64 {
	next := int64(-1)
	if p.tracker != nil {
		next = p.tracker.Next()
	}
	if p.last >= 0 {
		next = max(next, p.last+1)
	}
	return next
}

// A Partition is what the source knows of one that it consumes now.
type Partition struct {
	Topic     string
	Partition int32
	Position  int64 // all before it is done; -1 as long as nothing was read of a partition without a committed offset
	Committed int64 // -1 if nothing is
	End       int64 // where the partition ended some seconds ago; the marker of a transaction counts too, so a position may never get there
	Open      int   // records that were read and are not done: some run, some wait for others or for their time
	// Since is when the position moved last, or when the first open record came, was due in the Retry topic, or a pause of the consumer ended, if that
	// was later; zero if nothing is open.
	Since  time.Time
	Paused bool // it is not read on for now, since too much of it waits
}

func (p *partition) status() Partition {
	s := Partition{Topic: p.topic, Partition: p.partition, Position: -1, Committed: p.committed, End: p.end, Paused: p.paused}
	if p.tracker == nil {
		return s
	}
	if base, _, ok := p.tracker.Base(); ok {
		s.Position = base
	}
	if s.Open = p.tracker.Open() + len(p.late); s.Open > 0 {
		s.Since = p.movedAt
	}
	return s
}

// Partitions lists what the source consumes now, for metrics: see [Partition].
func (s *Source) Partitions() []Partition {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := make([]Partition, 0, len(s.parts))
	for _, p := range s.parts {
		all = append(all, p.status())
	}
	return sorted(all)
}
