package rules

import (
	"slices"
	"strings"
	"time"

	"github.com/claimonce/claimonce/store"
)

// This file notices bursts of unknown outcomes among one process's attempts, and picks the controls.

const (
	minBurstSize = 5  // A burst is at least this many payments with unknown outcomes,
	burstSpread  = 10 // and at least one in this many recent attempts, unless they come in a run.
	// A run starts at a score of runWeight*minBurstSize, where a failure adds runWeight and a success subtracts one. It
	// catches an outage that blocks a few ordered groups, and so stops the calls before they can outweigh the successes.
	runWeight = 3

	minRecentAttempts = 50  // A quiet process does not halve its counts until it has made this many attempts.
	forgetAfter       = 30  // minutes without a failure after which earlier failures no longer count
	renewalsEnd       = 120 // minutes without a failure after which successes no longer cause writes
)

// A BurstCounter counts one process's recent attempts at one operation. The zero value is ready to use.
type BurstCounter struct {
	Burst Burst // what this process has seen, merged with what it has learned from others

	attempts, unknown   int // both are halved every minute
	run                 int
	halvedAt, countedAt time.Time

	step string // the step that fails most
	lead int    // how far that step is ahead of the others

	lastFailed bool
	candidate  Control // the last attempt, if it succeeded right after a failure
}

// An Attempt is a finished run of a handler. Leave out crashes, shutdowns and panics, which say nothing about the
// provider.
type Attempt struct {
	Claimed, Ended *store.Record // the record at the start and at the end
	Unavailable    bool          // the handler returned dedupe.Unavailable
}

// IsRetry reports whether an earlier attempt's outcome was unknown.
func (a Attempt) IsRetry() bool { return a.Claimed.MayHaveUnrecordedEffect() || a.wasVoided() }

func (a Attempt) wasVoided() bool { return a.Claimed.Downstream.VoidGeneration > 0 }

// Count adds an attempt, and reports whether that changed c.Burst.
func (c *BurstCounter) Count(a Attempt, now time.Time, p Pace) (changed bool) {
	c.decay(now, p)
	switch {
	case awaitsSearch(a.Ended):
		return c.countUnknown(a, now, p)
	case a.Unavailable: // A refused call can prolong a burst but not start one, because a rate limit looks the same.
		return c.Burst.IsOpen() && c.noteFailure(a, c.isBurst(), now, p)
	}
	return c.countOther(a, now, p)
}

// Learn merges in what other processes know.
func (c *BurstCounter) Learn(b Burst, p Pace) {
	wasOpen := c.Burst.IsOpen()
	c.Burst = c.Burst.Merge(b, p)
	if wasOpen && !c.Burst.IsOpen() { // Otherwise the next isolated failure would revive the burst.
		c.unknown, c.run = 0, 0
	}
}

func (c *BurstCounter) decay(now time.Time, p Pace) {
	if c.attempts >= minRecentAttempts && now.Sub(c.halvedAt) >= p.Minutes(1) {
		c.attempts, c.unknown, c.halvedAt = c.attempts/2, c.unknown/2, now
	}
	if c.unknown > 0 && now.Sub(c.countedAt) > p.Minutes(forgetAfter) {
		c.unknown, c.run = 0, 0
	}
}

func (c *BurstCounter) isBurst() bool {
	return c.run >= runWeight*minBurstSize || c.unknown >= minBurstSize && c.unknown*burstSpread >= c.attempts
}

// countUnknown counts each payment once, because one payment that keeps failing is no burst. It counts a payment again
// after its hold has ended, so that the hold resumes if the evidence was misleading.
func (c *BurstCounter) countUnknown(a Attempt, now time.Time, p Pace) (changed bool) {
	released := c.Burst.Includes(a.Ended, p) && (!c.Burst.IsOpen() || a.wasVoided())
	if a.IsRetry() && !released {
		return c.noteFailure(a, false, now, p)
	}
	c.attempts++
	c.unknown++
	c.run = min(c.run+runWeight, runWeight*minBurstSize)
	c.countedAt = now
	c.vote(a.Ended)
	changed = c.noteFailure(a, c.isBurst(), now, p)
	// A success between two failures almost certainly fell within the outage. Any other may have come just after it,
	// and be followed by an ordinary, isolated failure.
	if changed && c.candidate.Step != "" && !c.candidate.At.After(a.Claimed.Lease.ClaimedAt) {
		c.Learn(Burst{During: []Control{c.candidate}}, p)
	}
	c.lastFailed, c.candidate = true, Control{}
	return changed
}

// noteFailure starts or prolongs a burst if many calls are failing, or if nothing has succeeded since the last one did.
func (c *BurstCounter) noteFailure(a Attempt, many bool, now time.Time, p Pace) (changed bool) {
	b := c.Burst
	nothingWorks := b.IsOpen() && len(b.After) == 0 && now.Sub(b.FailedAt) < p.Minutes(forgetAfter)
	switch {
	case many || nothingWorks:
		news := Burst{Since: now, Last: now, FailedAt: now, Step: c.step}
		if !many {
			news.Since, news.Step = b.Since, b.Step
		}
		c.Learn(news, p)
	case b.IsOpen() && a.IsRetry() && b.Includes(a.Ended, p):
		c.Burst = b.WithFailedProbe(now, p)
	default:
		return false
	}
	return true
}

// vote tracks the step that fails most, so that another provider's timeout does not decide which step is the control.
func (c *BurstCounter) vote(rec *store.Record) {
	step, _ := rec.InterruptedStep()
	if kind := stepKind(step.Name); kind == c.step || c.lead == 0 {
		c.step, c.lead = kind, min(c.lead+1, 2*minBurstSize)
	} else {
		c.lead--
	}
}

// countOther counts an attempt whose outcome is known. While no burst is open, it only adjusts the counts.
func (c *BurstCounter) countOther(a Attempt, now time.Time, p Pace) (changed bool) {
	followsFailure := c.lastFailed
	if a.Ended.Terminal() {
		c.attempts++
		c.run = max(c.run-1, 0)
		c.lastFailed, c.candidate = false, Control{}
	}
	b := &c.Burst
	if !b.IsOpen() {
		return false
	}
	control, ok := a.completedStep(b.Step)
	if !ok {
		return false
	}
	if followsFailure {
		c.candidate = control
	}
	var news Burst
	// Without an earlier unknown outcome, or before the burst is over, a success may be a healthy bank's.
	isProbe := a.IsRetry() && b.Includes(a.Ended, p) && control.At.Sub(b.Last) >= p.Minutes(quietPeriod)
	retried := b.controlsAfter(b.Last, b.Retried)
	if isProbe && (len(retried) < maxControls || AreOverdue(retried, a.Claimed, now, 0)) {
		news.Retried, changed = []Control{control}, true
	}
	if len(b.After) < maxControls && control.At.After(b.Last) {
		news.After, changed = []Control{control}, true
	}
	isStale := control.At.Sub(b.Recent.At) > a.Claimed.Recovery.MaxLatency+p.Minutes(renewalPeriod)
	if isStale && now.Sub(b.FailedAt) < p.Minutes(renewalsEnd) {
		news.Recent, changed = control, true
	}
	if changed {
		c.Learn(news, p)
	}
	return changed
}

// completedStep returns a step of the given kind that this very attempt has completed.
func (a Attempt) completedStep(kind string) (_ Control, ok bool) {
	for _, s := range a.Ended.Steps {
		replayed := func(o store.Step) bool { return o.Name == s.Name && o.State == store.StepCompleted }
		if s.State == store.StepCompleted && stepKind(s.Name) == kind && !slices.ContainsFunc(a.Claimed.Steps, replayed) {
			return Control{Key: a.Ended.Key, Step: s.Name, At: a.Claimed.Lease.ClaimedAt}, true
		}
	}
	return Control{}, false
}

// stepKind returns a step's name without its loop item.
func stepKind(name string) string {
	kind, _, _ := strings.Cut(name, LoopItemSeparator)
	return kind
}
