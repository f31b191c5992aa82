package worker

import (
	"slices"
	"time"

	"github.com/claimonce/claimonce/internal/flow"
)

// order decides which message may start next. It tracks held messages, and handed-back ones that may still return.
// It makes no calls and starts no goroutines.
type order struct {
	lanes map[laneName]*lane
	idle  int    // lanes whose messages are all away
	backs uint64 // how often a message went back
}

// laneName is a message's group, or else its key, so that copies of one key wait for each other in memory.
// The zero name gives a message a lane of its own.
type laneName struct{ group, key string }

// A lane runs its messages one at a time. The first held message is its head. Lanes run in parallel.
type lane struct {
	name     laneName
	members  flow.Lane // the scheduler's view of it
	line     []place
	running  bool // It holds a delivery, or has not been advanced since the last one left.
	head     *Delivery
	since    time.Time     // when it became the head
	skipping chan struct{} // closed when the deliveries behind a slow head are nacked; usually nil

	// These back the slices of a lane with one message, which saves most messages two allocations.
	firstPlace [1]place
	firstHere  [1]*Delivery
}

// A place is a message's position in its lane. The message keeps it after it is handed back.
type place struct {
	id        string
	here      []*Delivery // empty while the message is away; several if it was redelivered while held
	nth       uint64      // order.backs when it went back
	left      time.Time   // when it went back
	due       time.Time   // when it is expected to return
	blocked   time.Time   // when it first went back as the head
	operation string      // of the message; set with blocked
}

const (
	// answerTime is the longest time that a source's answer is assumed to be in transit.
	answerTime = 10 * time.Second
	// awayMemory is how long an overdue message keeps its place. By then another worker has it, or it is gone.
	awayMemory = 10 * time.Minute
	maxIdle    = 10_000 // idle lanes
	maxLine    = 1000   // places in a lane; some sources keep delivering while the head runs
)

func laneOf(d *Delivery) laneName {
	if d.Message.Group != "" {
		return laneName{group: d.Message.Group}
	}
	return laneName{key: d.Key}
}

// join puts a delivery into its lane, in its old place if it has one.
func (o *order) join(d *Delivery) *lane {
	name := laneOf(d)
	if o.lanes == nil {
		o.lanes = map[laneName]*lane{}
	}
	l := o.lanes[name]
	if l == nil {
		l = &lane{name: name}
		l.line = append(l.firstPlace[:0], place{id: d.Message.ID, here: l.firstHere[:0]})
		if name != (laneName{}) {
			o.lanes[name] = l
		}
	} else if !l.running {
		o.idle--
	}
	// A message without an ID can be recognised only as the first to return to an idle lane.
	i := slices.IndexFunc(l.line, func(p place) bool { return p.id == d.Message.ID && (p.id != "" || !l.running) })
	if i < 0 {
		i, l.line = len(l.line), append(l.line, place{id: d.Message.ID})
	}
	for k := i + 1; k < len(l.line) && l.line[i].away(); k++ {
		if p := l.line[k]; !p.away() && p.here[0].precedes(d, l.line[i]) {
			l.line = slices.Insert(slices.Delete(l.line, k, k+1), i, p)
			i++
		}
	}
	l.line[i].here = append(l.line[i].here, d)
	l.running = true
	return l
}

// precedes reports whether the source has put d before a message that returns to its place.
// The source's order beats their remembered places, because d may have lost its place after a failed ack.
func (d *Delivery) precedes(returning *Delivery, to place) bool {
	sameAnswer := d.Received.Equal(returning.Received) && d.backsBefore == returning.backsBefore
	return sameAnswer || d.Message.Receives > 1 && !d.askedBefore(to)
}

// askedBefore reports whether the broker may have been asked for d before the message of p went back.
func (d *Delivery) askedBefore(p place) bool {
	asked := d.Message.AskedAt
	return p.nth > d.backsBefore || !asked.IsZero() && !p.left.Before(asked)
}

// alone reports whether the lane has only one delivery.
func (l *lane) alone() bool {
	n := 0
	for i := 0; i < len(l.line) && n < 2; i++ {
		n += len(l.line[i].here)
	}
	return n == 1
}

func (p place) away() bool { return len(p.here) == 0 }

// next returns the lane's head. If there is none, it returns nil and the lane becomes idle.
//
// If early is true, the caller must hand the head back for wait. An earlier message went back during the receive that
// brought the head, so the head may have overtaken it. A later receive is trusted to keep the order, and so is an
// answer that came long after the earlier message was due.
func (o *order) next(l *lane, now time.Time) (d *Delivery, wait time.Duration, early bool) {
	i := slices.IndexFunc(l.line, func(p place) bool { return !p.away() })
	if i < 0 {
		o.retire(l)
		return nil, 0, false
	}
	d = l.line[i].here[0]
	for _, p := range l.line[:i] {
		early = early || d.askedBefore(p) && d.Received.Sub(p.due) < answerTime && d.Message.ID != ""
		wait = max(wait, p.due.Sub(now))
	}
	if !early {
		l.line = l.line[i:]
	}
	return d, wait, early
}

func (o *order) retire(l *lane) {
	l.running = false
	if len(l.line) == 0 {
		delete(o.lanes, l.name)
		return
	}
	if o.idle++; o.idle <= maxIdle {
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
	for _, p := range l.line {
		here = append(here, p.here...)
	}
	return here
}

// done takes a message out of its lane.
func (o *order) done(l *lane, d *Delivery) {
	if i := l.vacate(d); l.line[i].away() {
		l.line = slices.Delete(l.line, i, i+1)
	}
}

// find returns the index of a delivery's place.
func (l *lane) find(d *Delivery) int {
	return slices.IndexFunc(l.line, func(p place) bool { return slices.Contains(p.here, d) })
}

// vacate takes a delivery out of its place and returns the place's index.
func (l *lane) vacate(d *Delivery) int {
	i := l.find(d)
	l.line[i].here = slices.DeleteFunc(l.line[i].here, func(other *Delivery) bool { return other == d })
	return i
}

// back notes that a message went back to the queue for wait. In a group, the message keeps its place.
func (o *order) back(l *lane, d *Delivery, head bool, wait time.Duration, now time.Time) {
	i := l.vacate(d)
	o.backs++
	p := &l.line[i]
	p.nth, p.left, p.due = o.backs, now, now.Add(wait)
	if head && p.blocked.IsZero() {
		p.blocked = now
		p.operation = d.Class.Operation
	}
	switch {
	case l.name.group == "" && p.away():
		l.line = slices.Delete(l.line, i, i+1)
	case i >= maxLine && l.line[i-1].away():
		l.line = slices.Delete(l.line, i-1, i)
	}
}

// eachBlocked calls f for each group whose head went back and is not done yet. f gets the head's operation.
func (o *order) eachBlocked(now time.Time, f func(operation string, since time.Time)) {
	for name, l := range o.lanes {
		l.line = slices.DeleteFunc(l.line, func(p place) bool { return p.away() && now.Sub(p.due) > awayMemory })
		if len(l.line) == 0 && !l.running {
			delete(o.lanes, name)
			o.idle--
			continue
		}
		if len(l.line) > 0 && !l.line[0].blocked.IsZero() {
			f(l.line[0].operation, l.line[0].blocked)
		}
	}
}
