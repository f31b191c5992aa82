package simulation_test

import (
	"math"
	"slices"
	"time"

	"github.com/claimonce/claimonce/store"
)

// These are the numbers of the promises in docs/guarantees.md. They are not taken from the code.
const (
	roomMessages, roomBytes = 2000, 32 << 20

	resumesWithin     = 15 * time.Second
	perTroubledClass  = 200 * time.Millisecond
	besideSuccesses   = 5 * time.Minute
	beyondTheRoom     = time.Hour * 11 / 10 // Jitter adds up to a tenth.
	afterARestart     = 16 * time.Minute * 11 / 10
	listedAfter       = 4 * time.Hour
	refusalsPerSecond = 10
	startsSoon        = time.Second
)

// firstBurst is how many refused calls a class may make at once, in each process.
func (m *mix) firstBurst() int { return 2 * (2*m.workers + 16) }

// slack covers the calls to the broker and the store around a handler.
const slack = 2 * time.Second

// F1: A healthy class gets its share of the slots, however many classes are refused.
//
// The worker must first get through the queue to the healthy messages. Each message ahead of them may need a turn, but
// those of a class that is down only for its first burst. The check ends at the latest with the trouble.
func (m *mix) checkF1HealthyClassGetsItsShare(end time.Time) {
	const n = 2 * groupSize
	m.send(m.fine, n, 0)
	turns, promised := n, false
	m.locked(func() {
		turns += m.turnsAheadLocked()
		promised = m.f1AppliesLocked()
	})
	limit := m.timeForTurns(turns) + slack
	deadline := time.Now().Add(limit)
	paid := func() bool { return m.fine.unpaid == 0 }
	if !promised || deadline.After(end) {
		m.await(end, paid)
	} else if !m.await(deadline, paid) {
		m.fatalf("F1: healthy payouts still wait after %v, which is the time for %d turns", limit, turns)
	}
}

// f1AppliesLocked states the limits of F1.
func (m *mix) f1AppliesLocked() bool {
	waiting := m.unpaidLocked() + m.badInAll()
	switch {
	case m.maxHalfDone > 0: // It bounds money, so it wins.
		return false
	case slices.ContainsFunc(m.classes, m.keepsSlots):
		return false
	case m.over == overKafka: // All must fit into the source, which keeps a quarter free for other partitions.
		return !m.heavy || waiting <= heavyRecords*3/4
	}
	return m.fitsTheRoom(waiting) || m.receives == 100
}

// keepsSlots reports whether the store may take a claim of the class and then refuse its further writes.
// Such a handler keeps its slot while it tries to write, because it must not lose what it has done.
func (m *mix) keepsSlots(c *class) bool { return c.byStore && (c.kind != down || m.lead > 0) }

func (m *mix) fitsTheRoom(messages int) bool {
	return messages < roomMessages && (!m.heavy || messages < roomBytes/heavySize)
}

// turnsAheadLocked counts the messages of other classes that may start before the worker has reached the queue's end.
func (m *mix) turnsAheadLocked() (turns int) {
	for _, c := range m.classes {
		if c.kind == down && !c.passed {
			turns += min(c.unpaid+c.bad, m.firstBurst())
		} else {
			turns += c.unpaid + c.bad
		}
	}
	return turns
}

// timeForTurns returns how long a class with an equal share needs for n starts in one process.
// It must wait for the running calls first, and the payouts of a group run one after the other.
func (m *mix) timeForTurns(n int) time.Duration {
	slowest := m.work
	for _, c := range m.classes {
		slowest = max(slowest, c.takes)
	}
	slowest += writesPerPayout * writeTakes
	return slowest*time.Duration(n*(len(m.classes)+1))/time.Duration(m.workers) + (1+groupSize)*slowest
}

// F2: An outage costs no attempts for 24 hours. A stop while the store refuses an attempt's writes is like a crash.
func (m *mix) checkF2NoAttemptIsLostLocked(o *mixPayout, attempt int) {
	if want := 1 + o.cutOff; attempt > want {
		m.complainLocked("F2: %s is paid in attempt %d, want %d", o.Key, attempt, want)
	}
}

// F2: An outage makes no dead letters for 24 hours. Each restart costs a receive, so a plan has at most two.
func (m *mix) checkF2NothingIsSpent() {
	for _, key := range m.broker.deadLetters() {
		// The store is not down if it takes other writes, so a message that it always refuses is given up.
		if o := m.payout(key); !o.bad || !o.class.byStore {
			m.fatalf("F2: %s is a dead letter", key)
		}
	}
}

// A budget is the refused calls that F3 allows one class in one process.
type budget struct{ usual, slowed bucket }

func (m *mix) budgetLocked(p *member, c *class) *budget {
	if p.budgets[c] == nil {
		burst := float64(m.firstBurst())
		running := float64(m.workers + 2) // These calls began before the first Retry-After came.
		pause := min(max(c.retryAfter, time.Second), resumesWithin)
		p.budgets[c] = &budget{
			usual:  bucket{rate: refusalsPerSecond, most: burst, tokens: burst, at: time.Now()},
			slowed: bucket{rate: 2 / pause.Seconds(), most: 3 * running, tokens: running, at: time.Now()},
		}
	}
	return p.budgets[c]
}

// earn lets a success allow two more calls. Those of the latest successes, one for each worker, add to a full burst.
func (b *budget) earn(workers int) {
	b.usual.tokens = min(b.usual.tokens+2, b.usual.most+2*float64(workers))
	b.slowed.add(2)
}

// F3: Each refused class makes a first burst of calls, and then about ten a second in each process.
// Retry-After holds its message. It slows the class to one first try and one retry in each pause, or in 15 s.
func (m *mix) checkF3CallsAreFewLocked(p *member, o *mixPayout, refused bool) {
	if early := time.Until(o.notBefore); early > 0 {
		m.complainLocked("F3: %s is tried %v before its Retry-After is over", o.Key, early)
	}
	if !refused {
		return
	}
	c := o.class
	b := m.budgetLocked(p, c)
	if !b.usual.take() {
		m.complainLocked("F3: %s has more refused calls than a burst of %d and ten a second", c.name, m.firstBurst())
	}
	if m.troubled && c.kind == down && c.retryAfter > 0 && !b.slowed.take() {
		m.complainLocked("F3: a Retry-After of %v does not slow %s down", c.retryAfter, c.name)
	}
}

// F4: Work resumes within 15 s, or 0.2 s for each troubled class. This check ends the trouble.
func (m *mix) checkF4WorkResumes() {
	ended := time.Now()
	limits := map[*class]time.Duration{}
	m.locked(func() {
		m.troubled, m.storeIsDown = false, false
		for _, c := range m.classes {
			c.resumedAt = time.Time{}
			if c.unpaid > 0 {
				limits[c] = m.resumeLimitLocked(c)
			}
		}
	})
	defer m.checkF2NothingIsSpent() // A dead letter would explain why a payout never ends.
	m.checkF4AllIsPaid("after the trouble", 0)
	m.locked(func() {
		for c, limit := range limits {
			if took := c.resumedAt.Sub(ended); took > limit {
				m.complainLocked("F4: %s resumes after %v, want at most %v: %+v", c.name, took, limit, c.trouble)
			}
		}
	})
}

// checkF4AllIsPaid waits until all payouts are paid, except those that are always refused.
// Which limits of F4 apply may show only meanwhile, for example when a message goes back.
func (m *mix) checkF4AllIsPaid(when string, extra time.Duration) {
	began := time.Now()
	var work, limit time.Duration
	m.locked(func() { work = extra + m.timeForAllLocked() })
	for !m.await(began.Add(limit), func() bool { return m.unpaidLocked() == 0 }) {
		before := limit
		m.locked(func() { limit = work + m.longestExcuseLocked() })
		if limit <= before {
			m.fatalf("F4: %s, payouts still wait after %v", when, before)
		}
	}
}

func (m *mix) resumeLimitLocked(c *class) time.Duration {
	limit := m.excuseLocked(c) + m.timeForTurns(1)
	if m.maxHalfDone > 0 { // The class may have to wait for the half-done payouts of any other.
		limit = m.longestExcuseLocked() + m.timeForTurns(m.maxHalfDone+m.workers)
	}
	if !m.holdsGoodPayoutLocked(c) { // Its messages are still in the queue, or are back there.
		limit += m.awayLocked(c) + m.timeForAllLocked()
	}
	return limit
}

func (m *mix) holdsGoodPayoutLocked(c *class) bool {
	for _, o := range m.payouts {
		if o.class == c && o.holders > 0 && !o.bad && !o.paid {
			return true
		}
	}
	return false
}

// excuseLocked returns how long F4 and its limits let a held message wait, if slots are free.
func (m *mix) excuseLocked(c *class) time.Duration {
	wait := max(resumesWithin, time.Duration(len(m.classes))*perTroubledClass)
	wait += time.Duration(c.bad)*resumesWithin + c.retryAfter + slack
	if c.passed {
		wait += besideSuccesses
	}
	return wait
}

// awayLocked returns how long the limits of F4 let a message stay in the broker after it went back.
func (m *mix) awayLocked(c *class) time.Duration {
	backlog := 0
	for _, t := range m.troubles {
		backlog += t.backlog + t.badRun + t.halfBad
	}
	switch {
	case !c.wentBack:
		return 0
	case !m.fitsTheRoom(backlog):
		return beyondTheRoom
	case m.restarts > 0:
		return afterARestart
	}
	return 0
}

// longestExcuseLocked covers the last message of any class.
func (m *mix) longestExcuseLocked() (longest time.Duration) {
	for _, c := range m.classes {
		longest = max(longest, m.excuseLocked(c)+m.awayLocked(c))
	}
	return longest
}

// timeForAllLocked returns twice the time that one process needs for the unpaid payouts, and for a try of the bad ones.
func (m *mix) timeForAllLocked() time.Duration {
	need := time.Duration(m.unpaidLocked()) * (m.work + writesPerPayout*writeTakes)
	for _, c := range m.classes {
		need += time.Duration(c.bad) * c.takes
	}
	return 2*need/time.Duration(m.workers) + m.timeForTurns(1)
}

// F5: An operation that is refused for four hours is listed for a person, and no other is.
func (m *mix) checkF5LongRefusalsAreListed() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, o := range m.payouts {
		if o.firstRefusal.IsZero() || o.paid {
			continue
		}
		listed := m.record(o).Attention.Reasons&store.AttentionRefused != 0
		age := time.Since(o.firstRefusal)
		if listed && age < listedAfter {
			m.complainLocked("F5: %s is listed %v after its first refusal", o.Key, age)
		}
		if refused := o.lastRefusal.Sub(o.firstRefusal); !listed && refused > listedAfter+time.Minute {
			m.complainLocked("F5: %s is not listed, although it was refused for %v", o.Key, refused)
		}
	}
}

// F6: A healthy worker holds only what it can start soon. That is what its handlers start in a second, up to two for
// each, and one batch. On a FIFO queue the rest of a group comes with its head.
func (m *mix) checkF6HealthyWorkerHoldsLittleLocked(p *member) {
	if !m.healthy {
		return
	}
	lanes := map[string]bool{}
	for _, o := range p.held {
		switch {
		case o.paid: // It waits for its ack.
		case m.over == overFIFO:
			lanes[o.Group] = true
		default:
			lanes[o.Key] = true
		}
	}
	const batch = 10
	soon := math.Min(float64(startsSoon)/float64(m.work), 2)
	if most := m.workers + int(soon*float64(m.workers)) + batch; len(lanes) > most {
		m.complainLocked("F6: a healthy worker holds %d messages that could start, want at most %d", len(lanes), most)
	}
}

// checkMaxHalfDoneLocked checks the setting for which F1 gives way. The running handlers may each add one.
func (m *mix) checkMaxHalfDoneLocked(p *member) {
	if n := len(p.halfDone); m.maxHalfDone > 0 && n >= m.maxHalfDone+m.workers {
		m.complainLocked("a process begins a payout while it holds %d half-done ones", n)
	}
}

// checkOrderLocked checks that no promise costs a group its order, even with a retry topic.
// Only a message whose attempt was cut off may move there, because it must wait for that attempt's lease.
func (m *mix) checkOrderLocked(o *mixPayout) {
	if m.over == "" {
		return
	}
	line := m.groups[o.Group]
	for _, ahead := range line[:slices.Index(line, o)] {
		if !m.retryTopic || ahead.cutOff == 0 {
			m.complainLocked("%s overtakes %s", o.Key, ahead.Key)
		}
	}
}
