package queue

import (
	"slices"
	"sync"
	"time"
)

// order decides which message may start next. It tracks held messages, and handed-back ones that may still return.
// It makes no calls and starts no goroutines.
type order struct {
	mu    sync.Mutex
	lanes map[laneName]*lane
	idle  int    // lanes whose messages are all away
	backs uint64 // how often a message went back
}

// laneName is a message's group, or else its key, so that copies of one key wait for each other in memory.
// The zero name gives a message a lane of its own.
type laneName struct{ group, key string }

// A lane runs its messages one at a time. The first held message is its head. Lanes run in parallel.
type lane struct {
	name    laneName
	line    []place
	first   [1]place      // backs line while it is short, which saves most messages an allocation
	running bool          // A goroutine is in runLane.
	joined  chan struct{} // holds a token if a delivery has joined behind the head
}

// A place is a message's position in its lane. The message keeps it after it is handed back.
type place struct {
	id      string
	here    []*Delivery // empty while the message is away; several if it was redelivered while held
	nth     uint64      // order.backs when it went back
	due     time.Time   // when it is expected to return
	blocked time.Time   // when it first went back as the head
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

// backsSoFar is read before a receive. The source may not know of later nacks when it answers.
func (o *order) backsSoFar() uint64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.backs
}

// join puts a delivery into its lane, in its old place if it has one. It returns the lane if the caller must run it.
func (o *order) join(d *Delivery) *lane {
	o.mu.Lock()
	defer o.mu.Unlock()
	name := laneOf(d)
	if o.lanes == nil {
		o.lanes = map[laneName]*lane{}
	}
	l := o.lanes[name]
	if l == nil {
		l = &lane{name: name, joined: make(chan struct{}, 1)}
		l.line = l.first[:0]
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
	l.line[i].here = append(l.line[i].here, d)
	if l.running {
		l.signalJoined()
		return nil
	}
	l.running = true
	return l
}

func (p place) away() bool { return len(p.here) == 0 }

func (l *lane) signalJoined() {
	select {
	case l.joined <- struct{}{}:
	default:
	}
}

// next returns the lane's head. If there is none, it returns nil and the lane becomes idle.
//
// If early is true, the caller must hand the head back for wait. An earlier message went back during the receive that
// brought the head, so the head may have overtaken it. A later receive is trusted to keep the order, and so is an
// answer that came long after the earlier message was due.
func (o *order) next(l *lane, now time.Time) (d *Delivery, wait time.Duration, early bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	i := slices.IndexFunc(l.line, func(p place) bool { return !p.away() })
	if i < 0 {
		o.idleLocked(l)
		return nil, 0, false
	}
	d = l.line[i].here[0]
	for _, p := range l.line[:i] {
		early = early || p.nth > d.backsBefore && d.Received.Sub(p.due) < answerTime && d.Message.ID != ""
		wait = max(wait, p.due.Sub(now))
	}
	if !early {
		l.line = l.line[i:]
		if len(l.line) > 1 || len(l.line[0].here) > 1 {
			l.signalJoined()
		}
	}
	return d, wait, early
}

func (o *order) idleLocked(l *lane) {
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

// heldLocked returns the lane's deliveries, the head first.
func (l *lane) heldLocked() (here []*Delivery) {
	for _, p := range l.line {
		here = append(here, p.here...)
	}
	return here
}

// behind returns the deliveries that wait behind head.
func (o *order) behind(l *lane, head *Delivery) []*Delivery {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.DeleteFunc(l.heldLocked(), func(d *Delivery) bool { return d == head })
}

// done takes a message out of its lane.
func (o *order) done(l *lane, d *Delivery) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if i := l.vacateLocked(d); l.line[i].away() {
		l.line = slices.Delete(l.line, i, i+1)
	}
}

// vacateLocked takes a delivery out of its place and returns the place's index.
func (l *lane) vacateLocked(d *Delivery) int {
	i := slices.IndexFunc(l.line, func(p place) bool { return slices.Contains(p.here, d) })
	l.line[i].here = slices.DeleteFunc(l.line[i].here, func(other *Delivery) bool { return other == d })
	return i
}

// back notes that a message went back to the queue for wait. In a group, the message keeps its place.
func (o *order) back(l *lane, d *Delivery, head bool, wait time.Duration, now time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	i := l.vacateLocked(d)
	o.backs++
	p := &l.line[i]
	p.nth, p.due = o.backs, now.Add(wait)
	if head && p.blocked.IsZero() {
		p.blocked = now
	}
	switch {
	case l.name.group == "" && p.away():
		l.line = slices.Delete(l.line, i, i+1)
	case i >= maxLine && l.line[i-1].away():
		l.line = slices.Delete(l.line, i-1, i)
	}
}

// blocked counts the groups whose head went back and is not done yet, and says since when the oldest waits.
func (o *order) blocked(now time.Time) (n int, since time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for name, l := range o.lanes {
		l.line = slices.DeleteFunc(l.line, func(p place) bool { return p.away() && now.Sub(p.due) > awayMemory })
		if len(l.line) == 0 && !l.running {
			delete(o.lanes, name)
			o.idle--
			continue
		}
		if len(l.line) == 0 || l.line[0].blocked.IsZero() {
			continue
		}
		if n++; since.IsZero() || l.line[0].blocked.Before(since) {
			since = l.line[0].blocked
		}
	}
	return n, since
}
