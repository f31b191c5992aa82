package outage

import (
	"slices"
	"strings"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// This file notices bursts of unknown outcomes among one process's attempts, and picks the controls.

const (
	minBurstSize = 5  // the fewest payments with unknown outcomes that make a burst
	burstSpread  = 10 // at least one in this many recent calls must have an unknown outcome
	// Failures in close succession are a burst whatever their share. Each adds failureScore to a score, and each
	// success subtracts one. This catches an outage that blocks a few ordered groups, whose few calls never outweigh
	// the earlier successes.
	failureScore = 3
	burstScore   = failureScore * minBurstSize

	minRecentCalls = 50  // A quiet process does not halve its counts until it has made this many calls.
	forgetAfter    = 30  // minutes without a failure after which earlier failures no longer count
	renewalsEnd    = 120 // minutes without a failure after which successes no longer cause writes
)

// BurstCounters counts one process's recent calls for one operation, by step.
type BurstCounters map[string]*BurstCounter

// A BurstCounter counts the recent calls of one step. The zero value is ready to use.
type BurstCounter struct {
	Burst Burst // what this process has seen, merged with what it has learned from others

	calls, unknown      int // both are halved every minute, from minRecentCalls up
	score               int // see failureScore
	halvedAt, countedAt time.Time

	answeredAt     time.Time // the last call whose outcome was known
	failedPayments int       // unknown outcomes since then; consecutive retries count once
	failedKey      store.Key // the key of the last of those
	candidate      Control   // the last call, if it succeeded right after a failure

	searchFirst
}

// An Attempt is a finished run of a handler. Leave out crashes, shutdowns and panics, which say nothing about the
// provider.
type Attempt struct {
	Claimed, Ended *store.Record // the record at the start and at the end
	Unavailable    bool          // the handler returned dedupe.Unavailable
	SentNoRequest  bool          // a step succeeded without a request through net/http
}

// IsRetry reports whether an earlier attempt's outcome was unknown.
func (a Attempt) IsRetry() bool { return a.Claimed.MayHaveUnrecordedEffect() || a.wasVoided() }

func (a Attempt) wasVoided() bool { return a.Claimed.Downstream.VoidGeneration > 0 }

// Of returns the counter for a step.
func (all BurstCounters) Of(step string) *BurstCounter {
	kind := StepKind(step)
	if all[kind] == nil {
		all[kind] = &BurstCounter{}
	}
	return all[kind]
}

// Bursts returns the latest burst of each step that has had one.
func (all BurstCounters) Bursts() Bursts {
	bursts := Bursts{}
	for step, c := range all {
		if !c.Burst.Last.IsZero() {
			bursts[step] = c.Burst
		}
	}
	return bursts
}

// Count adds the calls of an attempt, and reports whether that changed a burst.
func (all BurstCounters) Count(a Attempt, now time.Time, p rules.Pace) (changed bool) {
	for _, s := range a.Ended.Steps {
		replayed := func(o store.Step) bool { return o.Name == s.Name && o.State == s.State }
		switch answered := s.State == store.StepCompleted || s.State == store.StepDeclined; {
		case answered && !slices.ContainsFunc(a.Claimed.Steps, replayed):
			changed = all.Of(s.Name).countAnswer(a, s, now, p) || changed
		// A declined retry leaves the outcome unknown, but the provider has answered, so it is not a failed call.
		case !answered && s.DeclineReason != "":
			return all.countDeclinedRetry(a, now, p) || changed
		case !answered && s.State != store.StepNotStarted && rules.AwaitsSearch(a.Ended):
			return all.Of(s.Name).countUnknown(a, s, now, p) || changed
		}
	}
	if !a.Unavailable {
		return changed
	}
	// A refused call can prolong a burst but not start one, because a rate limit looks the same. A withheld payment can
	// do both. The record may not name its step.
	for _, c := range all {
		switch b := c.Burst; {
		case !b.IsOpen() && !c.withheld:
		case a.IsRetry() && b.Includes(a.Ended, p):
			c.Burst, changed = b.WithFailedProbe(now, p), true
		default:
			changed = c.noteFailure(a, c.isBurst(now, p), now, p) || changed
		}
	}
	return changed
}

// countDeclinedRetry counts a declined probe toward the burst that released it.
func (all BurstCounters) countDeclinedRetry(a Attempt, now time.Time, p rules.Pace) (changed bool) {
	c := all.Of(all.Bursts().StepToJudge(a.Ended, p))
	if rules.WasSentAsIdempotencyKey(a.Ended) || !c.Burst.IsOpen() || !c.Burst.Includes(a.Ended, p) {
		return false
	}
	c.Learn(Burst{Declined: []time.Time{now}}, p)
	return true
}

// Learn merges in what other processes know.
func (c *BurstCounter) Learn(b Burst, p rules.Pace) {
	wasOpen := c.Burst.IsOpen()
	c.Burst = c.Burst.Merge(b, p)
	if wasOpen && !c.Burst.IsOpen() { // Otherwise the next isolated failure would revive the burst.
		c.unknown, c.score, c.failedPayments = 0, 0, 0
	}
}

// countCall adds a call, after letting the earlier ones fade.
func (c *BurstCounter) countCall(now time.Time, p rules.Pace) {
	if c.calls >= minRecentCalls && now.Sub(c.halvedAt) >= p.Minutes(1) {
		c.calls, c.unknown, c.halvedAt = c.calls/2, c.unknown/2, now
	}
	if c.unknown > 0 && now.Sub(c.countedAt) > p.Minutes(forgetAfter) {
		c.unknown, c.score = 0, 0
	}
	c.calls++
}

func (c *BurstCounter) countFailure(now time.Time, p rules.Pace) {
	c.countCall(now, p)
	c.unknown++
	c.score = min(c.score+failureScore, burstScore)
	c.countedAt = now
}

func (c *BurstCounter) isBurst(now time.Time, p rules.Pace) bool {
	many := c.score >= burstScore || c.unknown >= minBurstSize && c.unknown*burstSpread >= c.calls
	return many && now.Sub(c.countedAt) <= p.Minutes(forgetAfter)
}

// countUnknown counts each payment once, because one payment that keeps failing is no burst. It counts a payment again
// after its hold has ended, so that the hold resumes if the evidence was misleading.
func (c *BurstCounter) countUnknown(a Attempt, s store.Step, now time.Time, p rules.Pace) (changed bool) {
	isSameStep := func(o store.Step) bool { return o.Name == s.Name }
	isRepeat := a.IsRetry() && slices.ContainsFunc(a.Claimed.Steps, isSameStep)
	included := c.Burst.Includes(a.Ended, p)
	if isRepeat && included && c.Burst.IsOpen() && !a.wasVoided() { // It is a probe.
		return c.noteFailure(a, false, now, p)
	}
	if c.failedPayments == 0 || a.Ended.Key != c.failedKey {
		c.extendRun(now)
	}
	c.failedKey = a.Ended.Key
	// A few ordered groups never make enough calls for a burst. But if a retry fails while other payments fail too and
	// none succeeds, every further retry could pay again.
	isStalled := isRepeat && c.failedPayments > 1 && now.Sub(c.answeredAt) >= p.Minutes(quietPeriod)
	if isRepeat && !included && !isStalled {
		return c.noteFailure(a, false, now, p)
	}
	c.countFailure(now, p)
	changed = c.noteFailure(a, c.isBurst(now, p) || isStalled, now, p)
	// A success between two failures almost certainly fell within the outage. Any other may have come just after it,
	// and be followed by an ordinary, isolated failure.
	if changed && c.candidate.Step != "" && !c.candidate.At.After(a.Claimed.Lease.ClaimedAt) {
		c.Learn(Burst{During: []Control{c.candidate}}, p)
	}
	c.candidate = Control{}
	return changed
}

// noteFailure starts or prolongs a burst if many calls are failing, or if nothing has succeeded since the last one did.
func (c *BurstCounter) noteFailure(a Attempt, many bool, now time.Time, p rules.Pace) (changed bool) {
	b := c.Burst
	nothingWorks := b.AwaitsSuccess() && now.Sub(b.FailedAt) < p.Minutes(forgetAfter)
	switch {
	case many || nothingWorks:
		news := Burst{Since: now, Last: now, FailedAt: now}
		if !many {
			news.Since = b.Since
		}
		c.Learn(news, p)
	case b.IsOpen() && a.IsRetry() && b.Includes(a.Ended, p):
		c.Burst = b.WithFailedProbe(now, p)
	default:
		return false
	}
	return true
}

// countAnswer counts a call whose outcome is known. While no burst is open, it only adjusts the counts.
func (c *BurstCounter) countAnswer(a Attempt, s store.Step, now time.Time, p rules.Pace) (changed bool) {
	c.countCall(now, p)
	c.score = max(c.score-1, 0)
	wasUnknown := slices.ContainsFunc(a.Claimed.Steps, func(o store.Step) bool {
		return o.Name == s.Name && o.State == store.StepUnknown
	})
	if c.seemsToOweNothing(a.Ended, s) && !wasUnknown {
		return false
	}
	followsFailure := c.failedPayments > 0
	c.answeredAt, c.candidate = now, Control{}
	c.endRun(now, p)
	if !c.Burst.IsOpen() || s.State != store.StepCompleted {
		return false
	}
	control := Control{Key: a.Ended.Key, Step: s.Name, At: a.Claimed.Lease.ClaimedAt, IsRetry: wasUnknown}
	// In a complete outage, only the steps that owe nothing succeed. No search finds them, and no other control can
	// stand in for these, so it takes an id or a request to show that the step has reached the provider.
	if followsFailure && !control.IsRetry && (c.Burst.HasIDs || !a.SentNoRequest) {
		c.candidate = control
	}
	news, changed := c.Burst.newsOf(control, a.Claimed, p)
	if changed {
		c.Learn(news, p)
	}
	return changed
}

// seemsToOweNothing reports whether s may have succeeded without calling the provider, as for a refund of zero cents,
// so that no lookup could find it. docs/pitfalls.md tells a step to return its downstream key in that case, but also
// if the provider has no ids.
func (c *BurstCounter) seemsToOweNothing(rec *store.Record, s store.Step) bool {
	const keyLength = len("00000000-0000-4000-8000-000000000000") // Checking it first saves most calls a hash.
	if len(s.ProviderID) == keyLength && s.ProviderID == rec.DownstreamKey(s.Name, rec.Downstream.VoidGeneration) {
		return c.Burst.HasIDs
	}
	c.Burst.HasIDs = c.Burst.HasIDs || s.ProviderID != ""
	return false
}

// newsOf returns the lists in which b needs a success of rec as a control, if any.
func (b Burst) newsOf(c Control, rec *store.Record, p rules.Pace) (news Burst, needed bool) {
	if c.IsRetry {
		// Until the burst is over, a retry's success may be a healthy bank's. An overdue control can be replaced.
		retried := controlsAfter(b.Last, b.Retried)
		return Burst{Retried: []Control{c}}, b.Includes(rec, p) && b.isOver(c.At, p) &&
			(len(retried) < maxControls || AreOverdue(retried, rec, c.At, 0))
	}
	if len(b.After) < maxControls && c.At.After(b.Last) {
		news.After, needed = []Control{c}, true
	}
	isStale := c.At.Sub(b.Recent.At)-p.Minutes(renewalPeriod) > rec.Recovery.MaxLatency
	if isStale && c.At.Sub(b.FailedAt) < p.Minutes(renewalsEnd) {
		news.Recent, needed = c, true
	}
	return news, needed
}

// StepKind returns a step's name without its loop item.
func StepKind(name string) string {
	kind, _, _ := strings.Cut(name, rules.LoopItemSeparator)
	return kind
}
