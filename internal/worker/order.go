package worker

import (
	"context"
	"slices"
	"time"

	"github.com/claimonce/claimonce/internal/flow"
)

// order decides which delivery of a lane is next. It tracks held messages, and handed-back ones that may still return.
// It has no lock, makes no calls and starts no goroutines.
//
// A broker keeps the order of a group, but its answer takes time. So a message can arrive that the broker sent while
// an earlier one of its group was still here, although that one has since gone back. To notice this, a message that
// goes back keeps its position in the lane, and each return gets a number.
type order struct {
	lanes   map[laneName]*lane
	idle    int    // lanes whose messages are all away
	returns uint64 // how often a message went back; it numbers those returns
}

// laneName is a message's group, or else its key, so that copies of one key wait for each other in memory.
// The zero name gives a message a lane of its own.
type laneName struct{ group, key string }

// A lane runs its messages one at a time. The first held message is its head. Lanes run in parallel.
type lane struct {
	name      laneName
	members   flow.Lane // the scheduler's view of it
	positions []position
	running   bool // It holds a delivery, or has not been advanced since the last one left.
	head      *Delivery
	since     time.Time     // when it became the head
	skipping  chan struct{} // closed when the deliveries behind a slow head are nacked; usually nil

	// lingerUntil is for the acks of the deliveries that have left the lane early. It is nil if none has.
	// A stop closes it, and so does flushAcks.
	lingerUntil <-chan struct{}
	flushAcks   context.CancelFunc

	// These back the slices of a lane with one message, which saves most messages two allocations.
	firstPosition [1]position
	firstHere     [1]*Delivery
}

// A position is where a message stands in its lane. The message keeps it after it is handed back.
type position struct {
	id        string
	here      []*Delivery // empty while the message is away; several if it was redelivered while held
	returnNo  uint64      // order.returns when it went back
	left      time.Time   // when it went back
	due       time.Time   // when it is expected to return
	blocked   time.Time   // when it first went back as the head
	operation string      // of the message; set with blocked
}

const (
	// answerTime is the longest time that a source's answer is assumed to be in transit.
	answerTime = 10 * time.Second
	// awayMemory is how long an overdue message keeps its position. By then another worker has it, or it is gone.
	awayMemory   = 10 * time.Minute
	maxIdle      = 10_000 // idle lanes
	maxPositions = 1000   // positions in a lane; some sources keep delivering while the head runs
)

func laneOf(d *Delivery) laneName {
	if d.Message.Group != "" {
		return laneName{group: d.Message.Group}
	}
	return laneName{key: d.Key}
}

// join puts a delivery into its lane, in its old position if it has one.
func (o *order) join(d *Delivery) *lane {
	name := laneOf(d)
	if o.lanes == nil {
		o.lanes = map[laneName]*lane{}
	}
	l := o.lanes[name]
	if l == nil {
		l = &lane{name: name}
		l.positions = append(l.firstPosition[:0], position{id: d.Message.ID, here: l.firstHere[:0]})
		if name != (laneName{}) {
			o.lanes[name] = l
		}
	} else if !l.running {
		o.idle--
	}
	// A message without an ID can be recognised only as the first to return to an idle lane.
	i := slices.IndexFunc(l.positions, func(p position) bool {
		return p.id == d.Message.ID && (p.id != "" || !l.running)
	})
	if i < 0 {
		i = len(l.positions)
		l.positions = append(l.positions, position{id: d.Message.ID})
	}
	// If the message returns to an old position, move ahead of it those that the source has put before it.
	for k := i + 1; k < len(l.positions) && l.positions[i].away(); k++ {
		if p := l.positions[k]; !p.away() && p.here[0].precedes(d, l.positions[i]) {
			l.positions = slices.Insert(slices.Delete(l.positions, k, k+1), i, p)
			i++
		}
	}
	l.positions[i].here = append(l.positions[i].here, d)
	l.running = true
	return l
}

// precedes reports whether the source has put d before a message that returns to its position.
// The source's order beats their remembered positions, because d may have lost its position after a failed ack.
func (d *Delivery) precedes(returning *Delivery, to position) bool {
	sameAnswer := d.Received.Equal(returning.Received) && d.returnsBefore == returning.returnsBefore
	return sameAnswer || d.Message.Receives > 1 && !d.askedBefore(to)
}

// askedBefore reports whether the broker may have been asked for d before the message of p went back.
func (d *Delivery) askedBefore(p position) bool {
	asked := d.Message.AskedAt
	return p.returnNo > d.returnsBefore || !asked.IsZero() && !p.left.Before(asked)
}

// alone reports whether the lane has only one delivery.
func (l *lane) alone() bool {
	n := 0
	for i := 0; i < len(l.positions) && n < 2; i++ {
		n += len(l.positions[i].here)
	}
	return n == 1
}

func (p position) away() bool { return len(p.here) == 0 }

// next returns the lane's head. If there is none, it returns nil and the lane becomes idle.
//
// If early is true, the caller must hand the head back for wait. An earlier message went back during the receive that
// brought the head, so the head may have overtaken it. A later receive is trusted to keep the order, and so is an
// answer that came long after the earlier message was due.
func (o *order) next(l *lane, now time.Time) (d *Delivery, wait time.Duration, early bool) {
	i := slices.IndexFunc(l.positions, func(p position) bool { return !p.away() })
	if i < 0 {
		o.retire(l)
		return nil, 0, false
	}
	d = l.positions[i].here[0]
	for _, p := range l.positions[:i] {
		mayOvertake := d.askedBefore(p) && d.Received.Sub(p.due) < answerTime && d.Message.ID != ""
		early = early || mayOvertake
		wait = max(wait, p.due.Sub(now))
	}
	if !early {
		l.positions = l.positions[i:]
	}
	return d, wait, early
}

// retire ends a lane that has no delivery left. It stays as an idle lane while some of its messages are away.
func (o *order) retire(l *lane) {
	l.running = false
	if len(l.positions) == 0 {
		delete(o.lanes, l.name)
		return
	}
	o.idle++
	if o.idle <= maxIdle {
		return
	}
	for name, other := range o.lanes { // Forget any idle lane: finding the oldest would cost too much.
		if !other.running && other != l {
			delete(o.lanes, name)
			o.idle--
			return
		}
	}
}

// deliveries returns the lane's deliveries, the head first.
func (l *lane) deliveries() (here []*Delivery) {
	for _, p := range l.positions {
		here = append(here, p.here...)
	}
	return here
}

// done takes a message out of its lane.
func (o *order) done(l *lane, d *Delivery) {
	if i := l.vacate(d); l.positions[i].away() {
		l.positions = slices.Delete(l.positions, i, i+1)
	}
}

// find returns the index of a delivery's position.
func (l *lane) find(d *Delivery) int {
	return slices.IndexFunc(l.positions, func(p position) bool { return slices.Contains(p.here, d) })
}

// vacate takes a delivery out of its position and returns the position's index.
func (l *lane) vacate(d *Delivery) int {
	i := l.find(d)
	l.positions[i].here = slices.DeleteFunc(l.positions[i].here, func(other *Delivery) bool { return other == d })
	return i
}

// wentBack notes that a message went back to the queue for wait. In a group, the message keeps its position.
func (o *order) wentBack(l *lane, d *Delivery, head bool, wait time.Duration, now time.Time) {
	i := l.vacate(d)
	o.returns++
	p := &l.positions[i]
	p.returnNo = o.returns
	p.left = now
	p.due = now.Add(wait)
	if head && p.blocked.IsZero() {
		p.blocked = now
		p.operation = d.Class.Operation
	}
	switch {
	case l.name.group == "" && p.away(): // The copies of a key need no order.
		l.positions = slices.Delete(l.positions, i, i+1)
	case i >= maxPositions && l.positions[i-1].away(): // This bounds the memory of a long lane.
		l.positions = slices.Delete(l.positions, i-1, i)
	}
}

// eachBlocked calls f for each group whose head went back and is not done yet. f gets the head's operation.
func (o *order) eachBlocked(now time.Time, f func(operation string, since time.Time)) {
	for name, l := range o.lanes {
		l.positions = slices.DeleteFunc(l.positions, func(p position) bool {
			return p.away() && now.Sub(p.due) > awayMemory
		})
		if len(l.positions) == 0 && !l.running {
			delete(o.lanes, name)
			o.idle--
			continue
		}
		if len(l.positions) > 0 && !l.positions[0].blocked.IsZero() {
			f(l.positions[0].operation, l.positions[0].blocked)
		}
	}
}
