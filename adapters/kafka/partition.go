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

// A partition is one assignment of a Kafka partition to this worker.
// Each assignment gets a new one, so late acks from an earlier assignment cannot count. The source's mutex guards it.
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
		topicPartition: tp, source: s, retries: tp.topic == s.cfg.Retry,
		topicID: s.facts.ids[tp.topic], lines: map[string]*line{},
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
	// End is the end offset of some seconds ago. It counts transaction markers, so Position may never reach it.
	End  int64
	Open int // records that were read and are not done: some run, some wait for others or for their time
	// Since is when the current wait began, or zero if no record is open. A wait begins when the position moves, when
	// the first open record arrives or falls due in the Retry topic, or when a pause ends.
	Since  time.Time
	Paused bool // it is not read on for now, since too much of it waits
}

func (p *partition) status() Partition {
	s := Partition{
		Topic: p.topic, Partition: p.partition, Position: -1, Committed: p.committed, End: p.end, Paused: p.paused,
	}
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
