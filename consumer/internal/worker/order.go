package worker

import (
	"context"
	"slices"
	"time"

	"github.com/claimonce/claimonce/consumer/internal/sched"
)

// laneSet decides which delivery of a lane (a FIFO group, or the duplicates of one key) is next.
// It tracks held messages, and requeued (nacked) ones that may still return.
// It has no lock, makes no calls and starts no goroutines.
//
// A broker keeps the order of a group, but its response takes time. Say that message 1 fails and is nacked while a
// response with message 2 is in transit. Running 2 on arrival would break the order. To notice this, 1 keeps its
// position in the lane, and each nack gets a sequence number, which shows whether it came after the poll for 2 began.
type laneSet struct {
	lanes      map[laneName]*lane
	idleCount  int    // lanes whose messages are all requeued
	requeueSeq uint64 // how often a message went back; it numbers those requeues
}

// laneName is a message's group, or else its key, so that copies of one key wait for each other in memory.
// The zero name gives a message a lane of its own.
type laneName struct{ group, key string }

// A lane runs its messages one at a time. The first held message is its head. Lanes run in parallel.
type lane struct {
	name            laneName
	schedLane       sched.Lane // the scheduler's view of it
	positions       []lanePosition
	active          bool // It holds a delivery, or has not been advanced since the last one left.
	head            *Delivery
	headSince       time.Time     // when it became the head
	followersNacked chan struct{} // closed when the deliveries behind a slow head are nacked; usually nil

	// lingerUntil ends the wait of acks that are held for batching while the lane goes on. It is nil without any.
	// A stop closes it, and so does flushAcks.
	lingerUntil <-chan struct{}
	flushAcks   context.CancelFunc

	// These back the slices of a lane with one message, which saves most messages two allocations.
	inlinePositions  [1]lanePosition
	inlineDeliveries [1]*Delivery
}

// A lanePosition is where a message stands in its lane. The message keeps it after it is requeued.
type lanePosition struct {
	messageID    string
	deliveries   []*Delivery // empty while the message is requeued; several if it was redelivered while held
	requeueSeq   uint64      // laneSet.requeueSeq when it went back
	requeuedAt   time.Time   // when it went back
	dueAt        time.Time   // when it is expected to return
	blockedSince time.Time   // when it first went back as the head
	operation    string      // of the message; set with blockedSince
}

const (
	// maxReceiveLatency is the longest time that a source's response is assumed to be in transit.
	maxReceiveLatency = 10 * time.Second
	// requeuedPositionTTL is how long an overdue message keeps its position.
	// By then another worker has it, or it is gone.
	requeuedPositionTTL = 10 * time.Minute
	maxIdleLanes        = 10_000 // idle lanes
	maxLanePositions    = 1000   // positions in a lane; some sources keep delivering while the head runs
)

func laneNameOf(d *Delivery) laneName {
	if d.Message.Group != "" {
		return laneName{group: d.Message.Group}
	}
	return laneName{key: d.Key}
}

// add puts a delivery into its lane, in its old position if it has one.
func (s *laneSet) add(d *Delivery) *lane {
	name := laneNameOf(d)
	if s.lanes == nil {
		s.lanes = map[laneName]*lane{}
	}
	l := s.lanes[name]
	if l == nil {
		l = &lane{name: name}
		l.positions = append(l.inlinePositions[:0],
			lanePosition{messageID: d.Message.ID, deliveries: l.inlineDeliveries[:0]})
		if name != (laneName{}) {
			s.lanes[name] = l
		}
	} else if !l.active {
		s.idleCount--
	}
	// A message without an ID can be recognized only as the first to return to an idle lane.
	i := slices.IndexFunc(l.positions, func(p lanePosition) bool {
		return p.messageID == d.Message.ID && (p.messageID != "" || !l.active)
	})
	if i < 0 {
		i = len(l.positions)
		l.positions = append(l.positions, lanePosition{messageID: d.Message.ID})
	}
	// If the message returns to an old position, move ahead of it those that the source has put before it.
	for k := i + 1; k < len(l.positions) && l.positions[i].isRequeued(); k++ {
		if p := l.positions[k]; !p.isRequeued() && p.deliveries[0].isAheadOfRequeued(d, l.positions[i]) {
			l.positions = slices.Insert(slices.Delete(l.positions, k, k+1), i, p)
			i++
		}
	}
	l.positions[i].deliveries = append(l.positions[i].deliveries, d)
	l.active = true
	return l
}

// isAheadOfRequeued reports whether the source has put d before a message that returns to its position.
// The source's order beats their remembered positions, because d may have lost its position after a failed ack.
func (d *Delivery) isAheadOfRequeued(returning *Delivery, to lanePosition) bool {
	// d arrived first. That shows the source's order if both came in one response, or if d is itself a redelivery, from
	// a poll that began after the other message was nacked.
	sameResponse := d.ReceivedAt.Equal(returning.ReceivedAt) && d.requeueSeqAtPoll == returning.requeueSeqAtPoll
	return sameResponse || d.Message.ReceiveCount > 1 && !d.polledBeforeRequeue(to)
}

// polledBeforeRequeue reports whether the broker may have been asked for d before the message of p went back.
func (d *Delivery) polledBeforeRequeue(p lanePosition) bool {
	// requeueSeqAtPoll is the number of requeues when the worker called Receive. A source that polls in the background
	// may have asked the broker before that call, and then says when in PolledAt.
	polledAt := d.Message.PolledAt
	return p.requeueSeq > d.requeueSeqAtPoll || !polledAt.IsZero() && !p.requeuedAt.Before(polledAt)
}

// hasOneDelivery reports whether the lane has only one delivery.
func (l *lane) hasOneDelivery() bool {
	n := 0
	for i := 0; i < len(l.positions) && n < 2; i++ {
		n += len(l.positions[i].deliveries)
	}
	return n == 1
}

func (p lanePosition) isRequeued() bool { return len(p.deliveries) == 0 }

// nextHead returns the lane's head. If there is none, it returns nil and the lane becomes idle.
//
// If early is true, the caller must requeue the head for wait. An earlier message went back during the receive that
// brought the head, so the head may have overtaken it.
// A receive that began after the nack is trusted to keep the order, and so is a response that came long after the
// earlier message was due.
func (s *laneSet) nextHead(l *lane, now time.Time) (d *Delivery, wait time.Duration, early bool) {
	i := slices.IndexFunc(l.positions, func(p lanePosition) bool { return !p.isRequeued() })
	if i < 0 {
		s.retireEmptyLane(l)
		return nil, 0, false
	}
	d = l.positions[i].deliveries[0]
	for _, p := range l.positions[:i] {
		// A message without an ID is exempt, because it cannot be told from the requeued message itself.
		mayOvertake := d.polledBeforeRequeue(p) && d.ReceivedAt.Sub(p.dueAt) < maxReceiveLatency && d.Message.ID != ""
		early = early || mayOvertake
		wait = max(wait, p.dueAt.Sub(now))
	}
	if !early { // The broker has moved past the earlier messages, so forget their positions.
		l.positions = l.positions[i:]
	}
	return d, wait, early
}

// retireEmptyLane ends a lane that has no delivery left.
// It stays as an idle lane while some of its messages are requeued.
func (s *laneSet) retireEmptyLane(l *lane) {
	l.active = false
	if len(l.positions) == 0 {
		delete(s.lanes, l.name)
		return
	}
	s.idleCount++
	if s.idleCount <= maxIdleLanes {
		return
	}
	for name, other := range s.lanes { // Forget any idle lane: finding the oldest would cost too much.
		if !other.active && other != l {
			delete(s.lanes, name)
			s.idleCount--
			return
		}
	}
}

// deliveries returns the lane's deliveries, the head first.
func (l *lane) deliveries() (all []*Delivery) {
	for _, p := range l.positions {
		all = append(all, p.deliveries...)
	}
	return all
}

// remove takes a message out of its lane.
func (s *laneSet) remove(l *lane, d *Delivery) {
	if i := l.removeDelivery(d); l.positions[i].isRequeued() {
		l.positions = slices.Delete(l.positions, i, i+1)
	}
}

// indexOf returns the index of a delivery's position.
func (l *lane) indexOf(d *Delivery) int {
	return slices.IndexFunc(l.positions, func(p lanePosition) bool { return slices.Contains(p.deliveries, d) })
}

// removeDelivery takes a delivery out of its position and returns the position's index.
func (l *lane) removeDelivery(d *Delivery) int {
	i := l.indexOf(d)
	l.positions[i].deliveries = slices.DeleteFunc(l.positions[i].deliveries, func(other *Delivery) bool {
		return other == d
	})
	return i
}

// markRequeued notes that a message went back to the queue for wait. In a group, the message keeps its position.
func (s *laneSet) markRequeued(l *lane, d *Delivery, head bool, wait time.Duration, now time.Time) {
	i := l.removeDelivery(d)
	s.requeueSeq++
	p := &l.positions[i]
	p.requeueSeq = s.requeueSeq
	p.requeuedAt = now
	p.dueAt = now.Add(wait)
	if head && p.blockedSince.IsZero() {
		p.blockedSince = now
		p.operation = d.Scope.Operation
	}
	switch {
	case l.name.group == "" && p.isRequeued(): // The copies of a key need no order.
		l.positions = slices.Delete(l.positions, i, i+1)
	case i >= maxLanePositions && l.positions[i-1].isRequeued(): // This limits the memory of a long lane.
		l.positions = slices.Delete(l.positions, i-1, i)
	}
}

// forEachBlockedGroup calls f for each group whose head went back and is not done yet. f gets the head's operation.
func (s *laneSet) forEachBlockedGroup(now time.Time, f func(operation string, since time.Time)) {
	for name, l := range s.lanes {
		l.positions = slices.DeleteFunc(l.positions, func(p lanePosition) bool {
			return p.isRequeued() && now.Sub(p.dueAt) > requeuedPositionTTL
		})
		if len(l.positions) == 0 && !l.active {
			delete(s.lanes, name)
			s.idleCount--
			continue
		}
		if len(l.positions) > 0 && !l.positions[0].blockedSince.IsZero() {
			f(l.positions[0].operation, l.positions[0].blockedSince)
		}
	}
}
