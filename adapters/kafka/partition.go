package kafka

import (
	"fmt"
	"time"

	"github.com/claimonce/claimonce/internal/offsets"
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
	retries bool // belongs to the Retry topic
	topicID [16]byte
	tracker *offsets.Tracker // nil until the committed offset is known
	lines   map[string]*line
	late    []*record     // polled while the tracker was full
	gone    chan struct{} // closed on revocation; unstarted records then belong to the next owner
	left    bool          // whether gone is closed
	endedAt time.Time

	assignedAt time.Time
	fault      error // why the client has stopped reading the partition

	delays    offsets.Delays // set by this assignment
	inherited offsets.Delays // set by earlier owners

	held load  // records in memory
	out  load  // the part of held that is handed out
	last int64 // the highest offset that was polled, -1 before the first
	end  int64 // the high watermark, as last heard

	committed int64     // -1: not known
	dirty     bool      // something is done that no commit has recorded
	movedAt   time.Time // when the position moved last, had something to wait for, or the consumer was paused
	toldAt    time.Time // when a stall was last reported
	paused    bool
	pausedAt  time.Time // when the partition was last paused or resumed
	stuck     bool      // see measure
	finished  int       // records finished since the last measurement
	pace      float64   // finished records per second
}

func (s *Source) newPartition(tp topicPartition) *partition {
	return &partition{
		topicPartition: tp, source: s, retries: tp.topic == s.cfg.Retry,
		topicID: s.facts.ids[tp.topic], lines: map[string]*line{},
		gone: make(chan struct{}), last: -1, committed: -1, movedAt: time.Now(), assignedAt: time.Now(),
	}
}

// next returns the offset to read next, or a lower one that holds no record. It returns -1 if that is unknown.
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

// A Partition is a snapshot of one assigned partition.
// It is an alias, so that package telemetry can read it without compiling a Kafka client.
type Partition = struct {
	Topic     string
	Partition int32
	Position  int64 // first unfinished offset; -1 until an offset is committed or read
	// End is the end offset of some seconds ago. It counts transaction markers, so Position may never reach it.
	End  int64
	Open int // unfinished records, running or waiting
	// Since is when the current wait began, or zero if no record is open. A wait begins when the position moves, when
	// the first open record arrives or falls due in the Retry topic, or when a pause ends.
	Since  time.Time
	Paused bool // fetching is paused because too many records wait
}

func (p *partition) status() Partition {
	s := Partition{
		Topic: p.topic, Partition: p.partition, Position: -1, End: p.end, Paused: p.paused,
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

// Partitions returns the assigned partitions, for metrics.
func (s *Source) Partitions() []Partition {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := make([]Partition, 0, len(s.parts))
	for _, p := range s.parts {
		all = append(all, p.status())
	}
	return sorted(all)
}
