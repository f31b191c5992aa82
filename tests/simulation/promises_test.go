package simulation_test

import (
	"maps"
	"math"
	"slices"
	"time"

	"github.com/claimonce/claimonce/store"
)

// These are the numbers of the promises in the comment of package sched. They are not taken from the code.
const (
	maxParkedMessages, maxParkedBytes = 2000, 32 << 20

	resumesWithin        = 15 * time.Second
	perTroubledScope     = 200 * time.Millisecond
	besideSuccesses      = 5 * time.Minute
	beyondParkedLimit    = time.Hour * 11 / 10 // Jitter adds up to a tenth.
	afterARestart        = 16 * time.Minute * 11 / 10
	listedAfter          = 4 * time.Hour
	unavailablePerSecond = 10
	startsSoon           = time.Second

	slowdownAfter = 5 // unknown outcomes
	maxPause      = time.Minute
)

// holdTime is the mean time for which a worker keeps a message that it cannot run. Jitter adds or takes up to half.
func holdTime(receives int) time.Duration {
	return time.Duration(min(15*math.Pow(1.4, float64(receives-1)), 3600) * float64(time.Second))
}

func maxHoldTimesIn(d time.Duration) (n int) {
	for d > 0 {
		n++
		d -= holdTime(n) / 2
	}
	return n
}

// firstBurst is how many failed calls a scope may make at once, in each process.
func (m *mix) firstBurst() int { return 2 * (2*m.workers + 16) }

// slack covers the calls to the broker and the store around a handler.
const slack = 2 * time.Second

// F1: A healthy scope gets its share of the slots, however many scopes are unavailable.
//
// The worker must first get through the queue to the healthy messages. Each message ahead of them may need a turn, but
// those of a scope that is down only for its first burst. The check ends at the latest with the trouble.
func (m *mix) checkF1HealthyScopeGetsItsShare(end time.Time) {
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
	case m.maxPartial > 0: // It bounds money, so it wins.
		return false
	case slices.ContainsFunc(m.scopes, m.keepsSlots):
		return false
	case m.over == overKafka: // All must fit into the source, which keeps a quarter free for other partitions.
		return !m.heavy || waiting <= heavyRecords*3/4
	}
	// Only partially completed payouts on their last receives stay in a full parked pool, and untried ones at a
	// limit of 1.
	return m.oneStep && m.receives > 1 || m.fitsParkedLimit(waiting) || m.receives == 100
}

// keepsSlots reports whether the store may take a claim of the scope and then fail its further writes.
// Such a handler keeps its slot while it tries to write, because it must not lose what it has done.
func (m *mix) keepsSlots(c *scope) bool { return c.byStore && (c.kind != down || m.lead > 0) }

func (m *mix) fitsParkedLimit(messages int) bool {
	return messages < maxParkedMessages && (!m.heavy || messages < maxParkedBytes/heavySize)
}

// turnsAheadLocked counts the messages of other scopes that may start before the worker has reached the queue's end.
func (m *mix) turnsAheadLocked() (turns int) {
	for _, c := range m.scopes {
		if c.kind == down && !c.passed {
			turns += min(c.unpaid+c.bad, m.firstBurst())
		} else {
			turns += c.unpaid + c.bad
		}
	}
	return turns
}

// timeForTurns returns how long a scope with an equal share needs for n starts in one process.
// It must wait for the running calls first, and the payouts of a group run one after the other.
func (m *mix) timeForTurns(n int) time.Duration {
	slowest := m.work
	for _, c := range m.scopes {
		slowest = max(slowest, c.takes)
	}
	slowest += writesPerPayout * writeTakes
	return slowest*time.Duration(n*(len(m.scopes)+1))/time.Duration(m.workers) + (1+groupSize)*slowest
}

// F2: An outage costs no attempts for 24 hours. A stop while the store fails an attempt's writes is like a crash.
// Any other error costs an attempt, unless a stop has interrupted it.
func (m *mix) checkF2AttemptsAreCountedLocked(o *mixPayout, attempt int) {
	if most := 1 + o.failures + o.cutOff; attempt > most {
		m.complainLocked("F2: %s is in attempt %d, want at most %d", o.Key, attempt, most)
	}
	if counted := o.failures - o.interrupted; attempt <= counted {
		m.complainLocked("F2: %s is in attempt %d after %d errors that count", o.Key, attempt, counted)
	}
}

// F2: Within the limit on parked messages, an outage costs one receive for each hold time,
// and none with a receive limit of 5 or less. Such returns may use a quarter of a limit of 10.
func (m *mix) checkF2ReceivesAreFewLocked(o *mixPayout, receives int) {
	if m.over == overKafka || !m.troubled || o.scope.kind != down || o.bad || !m.fitsParkedLimit(m.backlogs()) {
		return
	}
	most := 2 + 2*m.restarts          // A busy worker may pass a message on, and a last poll may get it again.
	for _, other := range m.payouts { // A group goes back with its head, which may have ended since.
		if other.Group == o.Group {
			most += other.failures
		}
	}
	age := time.Since(o.sentAt)
	switch m.receives {
	case 10:
		most += m.receives / 4
	case 100:
		most += min(o.offloaded, m.receives/4) + maxHoldTimesIn(age) // Passing on may use a quarter of the receives.
	}
	if receives > most {
		m.complainLocked("F2: %s has %d receives after %v, want at most %d", o.Key, receives, age, most)
	}
}

// A budget is the failed calls that F3 allows one scope in one process.
type budget struct{ usual, slowed bucket }

func (m *mix) budgetLocked(p *member, c *scope) *budget {
	if p.budgets[c] == nil {
		burst := float64(m.firstBurst())
		running := float64(m.workers + 2) // These calls began before the first Retry-After came.
		pause := min(max(c.retryAfter, time.Second), resumesWithin)
		p.budgets[c] = &budget{
			usual:  bucket{rate: unavailablePerSecond, burst: burst, tokens: burst, at: time.Now()},
			slowed: bucket{rate: 2 / pause.Seconds(), burst: 3 * running, tokens: running, at: time.Now()},
		}
	}
	return p.budgets[c]
}

// earn lets a success allow two more calls. Those of the latest successes, one for each worker, add to a full burst.
func (b *budget) earn(workers int) {
	b.usual.tokens = min(b.usual.tokens+2, b.usual.burst+2*float64(workers))
	b.slowed.add(2)
}

// F3: Each unavailable scope makes a first burst of calls, and then about ten a second in each process.
// Retry-After holds its message. It slows the scope to one first try and one retry in each pause, or in 15 s.
func (m *mix) checkF3CallsAreFewLocked(p *member, o *mixPayout, isUnavailable bool) {
	if early := time.Until(o.notBefore); early > 0 {
		m.complainLocked("F3: %s is tried %v before its Retry-After is over", o.Key, early)
	}
	if !isUnavailable {
		return
	}
	c := o.scope
	b := m.budgetLocked(p, c)
	if !b.usual.take() {
		m.complainLocked("F3: %s has more failed calls than a burst of %d and ten a second", c.name, m.firstBurst())
	}
	if m.troubled && c.kind == down && c.retryAfter > 0 && !b.slowed.take() {
		m.complainLocked("F3: a Retry-After of %v does not slow %s down", c.retryAfter, c.name)
	}
}

// F4: Work resumes within 15 s, or 0.2 s for each troubled scope. This check ends the trouble.
func (m *mix) checkF4WorkResumes() {
	ended := time.Now()
	limits := map[*scope]time.Duration{}
	var backlog time.Duration
	m.locked(func() {
		m.troubled, m.storeIsDown = false, false
		backlog = m.timeForAllLocked()
		for _, c := range m.scopes {
			c.resumedAt = time.Time{}
			c.inQueue = !m.holdsGoodPayoutLocked(c)
			if c.unpaid > 0 {
				limits[c] = m.resumeLimitLocked(c)
			}
		}
	})
	defer m.checkDeadLetters() // A dead letter would explain why a payout never ends.
	m.checkF4AllIsPaid("after the trouble", 0)
	m.locked(func() {
		for c, limit := range limits {
			if c.inQueue || m.hasFailingBank() {
				limit += m.awayLocked(c) + backlog
			}
			if took := c.resumedAt.Sub(ended); took > limit {
				m.complainLocked("F4: %s resumes after %v, want at most %v: %+v", c.name, took, limit, c.trouble)
			}
		}
	})
}

// checkF4AllIsPaid waits until all payouts are paid, except those that are always unavailable.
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

func (m *mix) resumeLimitLocked(c *scope) time.Duration {
	limit := m.excuseLocked(c) + m.timeForTurns(1)
	if m.maxPartial > 0 { // The scope may have to wait for the partially completed payouts of any other.
		limit = m.longestExcuseLocked() + m.timeForTurns(m.maxPartial+m.workers)
	}
	return limit + c.untilTakeover()
}

// untilTakeover returns how long the attempts that were cut off may still delay the scope. Their messages wait for the
// end of the lease, with a margin for the clocks, and jitter adds up to a tenth.
func (s *scope) untilTakeover() (longest time.Duration) {
	const clockMargin = 5 * time.Second
	for _, l := range s.leases {
		jitter := (l.LockedUntil.Sub(l.HeartbeatAt) + clockMargin) / 10
		longest = max(longest, time.Until(l.LockedUntil)+clockMargin+jitter)
	}
	return longest
}

func (m *mix) holdsGoodPayoutLocked(c *scope) bool {
	for _, o := range m.payouts {
		if o.scope == c && o.holders > 0 && !o.bad && !o.paid && !o.unknown {
			return true
		}
	}
	return false
}

// excuseLocked returns how long F4 and its limits let a held message wait, if slots are free.
func (m *mix) excuseLocked(c *scope) time.Duration {
	wait := max(resumesWithin, time.Duration(len(m.scopes))*perTroubledScope)
	wait += time.Duration(c.bad)*resumesWithin + c.retryAfter + slack
	wait += m.fault.delay() // The calls that began before the fault's end keep their slots.
	if m.incident == unknownOutcomes {
		wait += maxPause
	}
	if m.hasFailingBank() { // The calls that began before the end of the outage keep their slots.
		wait += bankTimeout
	}
	if c.passed {
		wait += besideSuccesses
	}
	return wait
}

// awayLocked returns how long the limits of F4 let a message stay in the broker after it went back.
func (m *mix) awayLocked(c *scope) time.Duration {
	switch {
	case c.requeued && !m.fitsParkedLimit(m.backlogs()): // An overflow can wait longer than a failed attempt.
		return beyondParkedLimit
	case m.hasFailingBank():
		return max(m.longestBackoff(), afterARestart)
	case !c.requeued:
		return 0
	case m.restarts > 0 && m.over == overFIFO && m.fault.hitsStore() && len(c.leases) > 0:
		return m.visibility() // The stop has abandoned a head, and the rest of its group must not overtake it.
	case m.restarts > 0:
		return afterARestart
	}
	return 0
}

func (m *mix) backlogs() (messages int) {
	for _, t := range m.troubles {
		messages += t.backlog + t.badRun + t.halfBad
	}
	return messages
}

// longestExcuseLocked covers the last message of any scope.
func (m *mix) longestExcuseLocked() (longest time.Duration) {
	for _, c := range m.scopes {
		longest = max(longest, m.excuseLocked(c)+m.awayLocked(c))
	}
	return longest
}

// timeForAllLocked returns twice the time that one process needs for the unpaid payouts, and for a try of the bad ones.
func (m *mix) timeForAllLocked() time.Duration {
	need := time.Duration(m.unpaidLocked()) * (m.work + writesPerPayout*writeTakes)
	var interleaved time.Duration
	for _, c := range m.scopes {
		need += time.Duration(c.bad) * c.takes
		if m.workers == 1 && c.bad > 0 { // One slot cannot be shared, so first tries and retries alternate.
			interleaved += time.Duration(c.unpaid) * c.takes
		}
	}
	return 2*need/time.Duration(m.workers) + interleaved + m.timeForTurns(1)
}

// F5: An operation that is unavailable for four hours is listed for an operator, and no other is.
func (m *mix) checkF5LongOutagesAreListed() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, o := range m.payouts {
		if o.firstUnavailable.IsZero() || o.paid || o.deadLetter {
			continue
		}
		listed := m.record(o).Attention.Reasons&store.AttentionUnavailable != 0
		age := time.Since(o.firstUnavailable)
		if listed && age < listedAfter {
			m.complainLocked("F5: %s is listed %v after its first unavailable error", o.Key, age)
		}
		if outage := o.lastUnavailable.Sub(o.firstUnavailable); !listed && outage > listedAfter+time.Minute {
			m.complainLocked("F5: %s is not listed, although it was unavailable for %v", o.Key, outage)
		}
	}
}

// F6: A healthy worker holds only what it can start soon. That is what its handlers start in a second, up to three for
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
	soon := math.Min(float64(startsSoon)/float64(m.work), 3)
	if most := m.workers + int(soon*float64(m.workers)) + batch; len(lanes) > most {
		m.complainLocked("F6: a healthy worker holds %d messages that could start, want at most %d", len(lanes), most)
	}
}

// F7: On SQS with a receive limit of 100, one worker's trouble does not keep messages from the healthy workers.
//
// The unhealthy worker may receive a message again and again, so no time is certain for the last one. Each hold time
// is certain, though. Where F7 promises nothing, the incident just lasts as planned.
func (m *mix) checkF7HealthyWorkersTakeOver() {
	if m.over == overKafka || m.receives < 100 || m.timingOut == m.processes {
		<-time.After(m.lasts)
		return
	}
	const limit = 2 * time.Hour
	p, unlucky := m.fleet[0], m.backlogs()/10+groupSize
	began := time.Now()
	tookOver := m.await(began.Add(limit), func() bool {
		m.checkF7HoldTimesEndLocked(p)
		unpaid := m.unpaidLocked()
		return unpaid == 0 || time.Since(began) >= m.lasts && m.overdueLocked(p) <= unlucky
	})
	if !tookOver {
		m.fatalf("F7: beside a healthy worker, more than %d payouts still wait after %v", unlucky, limit)
	}
}

func (m *mix) checkF7HoldTimesEndLocked(p *member) {
	const noticedWithin = 10 * time.Second
	turn := m.work + m.fault.delay() + slack
	if m.fault == slowCalls && m.outageFirst {
		turn += time.Minute // After an outage, a message waits so long for a slot before it goes back.
	}
	for message, o := range p.held {
		limit := holdTime(message.ReceiveCount)*3/2 + noticedWithin + groupSize*turn
		if m.mayStayLocked(p, o) || m.followsLocked(p, o) {
			o.excusedAt = time.Now()
		}
		if held := min(time.Since(o.receivedAt), time.Since(o.excusedAt)); held > limit {
			m.complainLocked("F7: the unhealthy worker holds %s for %v on receive %d", o.Key, held,
				message.ReceiveCount)
		}
	}
}

// followsLocked reports whether the process also holds the head of the payout's FIFO group, whose hold time decides.
func (m *mix) followsLocked(p *member, o *mixPayout) bool {
	if m.over != overFIFO || o.paid {
		return false
	}
	head := m.groups[o.Group][0]
	return head != o && slices.Contains(slices.Collect(maps.Values(p.held)), head)
}

// overdueLocked counts the unpaid payouts that the healthy workers should get.
func (m *mix) overdueLocked(unhealthy *member) (n int) {
	for _, o := range m.payouts {
		if !o.paid && !o.unknown && !o.deadLetter && !m.mayStayLocked(unhealthy, o) {
			n++
		}
	}
	return n
}

// mayStayLocked states the limits of F7. A payout stays, with its FIFO group, if it counts against MaxPartial, or if
// its handler has run and the process cannot write the outcome.
func (m *mix) mayStayLocked(p *member, o *mixPayout) bool {
	for _, other := range p.held {
		together := other == o || m.over == overFIFO && other.Group == o.Group
		if together && (other.cutOff > 0 || m.maxPartial > 0 && p.partial[other]) {
			return true
		}
	}
	return false
}

// F9: After five unknown outcomes, a process starts one message in each pause. The running handlers may each add one.
// The pause grows from a second to a minute, which takes 13 more.
func (m *mix) checkF9UnknownOutcomesAreFewLocked(p *member) {
	const whilePausesGrow = 13
	if p.unknown == 0 {
		p.firstUnknown = time.Now()
	}
	p.unknown++
	lasted := time.Since(p.firstUnknown)
	pauses := min(int(lasted/time.Second), whilePausesGrow+int(lasted/maxPause))
	if most := slowdownAfter + m.workers + pauses; p.unknown > most {
		m.complainLocked("F9: a process leaves %d outcomes unknown in %v, want at most %d", p.unknown, lasted, most)
	}
}

// checkMaxPartialLocked checks the setting for which F1 gives way. The running handlers may each add one.
func (m *mix) checkMaxPartialLocked(p *member) {
	if n := len(p.partial); m.maxPartial > 0 && n >= m.maxPartial+m.workers {
		m.complainLocked("a process begins a payout while it holds %d partially completed ones", n)
	}
}

// checkOrderLocked checks that no promise costs a group its order, even with a retry topic.
// Only a message whose attempt has failed or was cut off may move there, to wait for its back-off or the lease.
func (m *mix) checkOrderLocked(o *mixPayout) {
	if m.over == "" {
		return
	}
	line := m.groups[o.Group]
	for _, ahead := range line[:slices.Index(line, o)] {
		if !m.retryTopic || ahead.cutOff+ahead.failures == 0 {
			m.complainLocked("%s overtakes %s", o.Key, ahead.Key)
		}
	}
}
