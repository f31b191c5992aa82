package sched

import "time"

// An unknownOutcomeThrottle lets an operation start one message at a time while most of its outcomes are [Unknown].
// Each such outcome costs an operator's time, and at full speed a short outage would turn the whole backlog into them.
//
// It belongs to the operation and not to a tenant. A tenant's state is dropped with its last held message, so steady
// traffic would never be slowed down. And each of 500 tenants would make a first burst of its own.
//
// The zero value has seen no unknown outcome.
type unknownOutcomeThrottle struct {
	score          int             // An unknown outcome adds one, and a success takes two away.
	suspectTenants map[string]bool // the tenants with an unknown outcome since their last success
	lastUnknownAt  time.Time       // of the latest unknown outcome

	// These count only while it is active.
	since    time.Time
	probedAt time.Time // when the latest entry started; zero once a run has ended
}

const (
	slowdownThreshold = 5
	maxSlowdownScore  = slowdownThreshold + 2*successCredit - 1 // Two successes in a row always end a slowdown.

	minSlowdownPause = time.Second
	maxSlowdownPause = time.Minute
	// slowdownTTL is how long an unknown outcome counts if no other follows. Without it, a worker that gets only
	// duplicates or no messages would report its slowdown forever.
	slowdownTTL = 15 * time.Minute
)

func (u *unknownOutcomeThrottle) active() bool { return u.score >= slowdownThreshold }

func (u *unknownOutcomeThrottle) expired(now time.Time) bool {
	return now.Sub(u.lastUnknownAt) >= slowdownTTL
}

func (u *unknownOutcomeThrottle) resetIfExpired(now time.Time) {
	if u.score > 0 && u.expired(now) {
		*u = unknownOutcomeThrottle{}
	}
}

// recordOutcome counts the end of a run.
func (u *unknownOutcomeThrottle) recordOutcome(tenant string, v RunOutcome, now time.Time) {
	u.resetIfExpired(now)
	u.probedAt = time.Time{}
	switch v {
	case Succeeded:
		u.score = max(u.score-successCredit, 0)
		delete(u.suspectTenants, tenant)
	case Unknown:
		if u.score == 0 {
			u.suspectTenants = map[string]bool{}
		}
		if !u.active() {
			u.since = now
		}
		u.score = min(u.score+1, maxSlowdownScore)
		u.suspectTenants[tenant] = true
		u.lastUnknownAt = now
	case Neutral, Failed, Unavailable: // These add no work for an operator to resolve, and show no recovery.
	}
}

// earliestStart returns from when an entry of the tenant may start.
func (u *unknownOutcomeThrottle) earliestStart(tenant string) time.Time {
	if !u.active() {
		return time.Time{}
	}
	// An unknown outcome costs a pause of half the time that the slowdown has lasted.
	pause := min(max(u.lastUnknownAt.Sub(u.since)/2, minSlowdownPause), maxSlowdownPause)
	// One at a time: each start sets probedAt, and the next waits until any run of the operation ends. A long job holds
	// it up for at most maxSlowdownPause, so runs can still overlap.
	at := laterTime(u.lastUnknownAt.Add(pause), u.probedAt.Add(maxSlowdownPause))
	if u.suspectTenants[tenant] { // The others go first, so that a healthy tenant waits for only one pause.
		return at.Add(minProbeInterval)
	}
	return at
}

// UnknownThrottleSince returns since when unknown outcomes slow an operation down, or the zero time.
func (s *Scheduler) UnknownThrottleSince(operation string, now time.Time) time.Time {
	if o := s.operations[operation]; o != nil && o.slowdown.active() && !o.slowdown.expired(now) {
		return o.slowdown.since
	}
	return time.Time{}
}
