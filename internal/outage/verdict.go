package outage

import (
	"maps"
	"slices"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/std/optionaltime"
	"github.com/claimonce/claimonce/store"
)

// This file decides whether a burst holds one record beyond its MaxSearchLag, given the burst's phase.

// A Verdict says what a "not found" would be worth, if the search began now.
type Verdict uint8

// The verdicts.
const (
	Believe Verdict = iota
	Doubt           // The record must be held.
	Probe           // The record may be retried, provided that no other record has become the probe in the meantime.
)

// maxUnansweredProbes limits how far the time between probes grows; see nextProbeAt.
const maxUnansweredProbes = 5

// maxDeclinedProbes is how many declined probes in a row show that no probe will pay, as when the account is empty.
const maxDeclinedProbes = 5

// Bursts holds an operation's bursts by step, without a loop's item.
type Bursts map[string]Burst

// AnyOpen reports whether any step has an open burst.
func (all Bursts) AnyOpen() bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(all)), Burst.IsOpen)
}

// StepToJudge returns the step whose burst decides about rec. That is rec's own step, unless another one has an
// open burst that rec's search is not known to have caught up with. The two may share a provider, and an outage in the
// first step keeps calls from reaching the second.
func (all Bursts) StepToJudge(rec *store.Record, p rules.Pace) string {
	own, _ := rec.InterruptedStep()
	kind := StepKind(own.Name)
	open := slices.DeleteFunc(append([]string{kind}, slices.Sorted(maps.Keys(all))...), func(step string) bool {
		return !all[step].IsOpen() || all[kind].Cleared.After(all[step].Last)
	})
	if len(open) == 0 {
		return kind
	}
	for _, step := range open {
		if all[step].Includes(rec, p) {
			return step
		}
	}
	return open[0]
}

// Judge returns the verdict for rec. With Doubt, it also returns the controls that could change the verdict if a search
// found one of them.
func (b Burst) Judge(rec *store.Record, now time.Time, p rules.Pace) (Verdict, []Control) {
	phase, controls := b.phase(now, p)
	if b.exempts(rec, controls, now, p) {
		return Believe, nil
	}
	switch phase {
	case failing:
		if hasWaitedLong(rec, now, p) { // If the search shows a later success, rec becomes exempt.
			return Doubt, controlsAfter(rec.Lease.HeartbeatAt, []Control{b.Recent})
		}
		return Doubt, nil
	case awaitingDuring, awaitingAfter, awaitingProbe:
		return Doubt, controls
	case probing:
		return b.judgeAsProbe(rec, now, p), nil
	case declined, caughtUp:
	}
	return Believe, nil
}

// exempts reports whether rec need not wait with b, whatever its phase. missing holds the controls of that phase.
func (b Burst) exempts(rec *store.Record, missing []Control, now time.Time, p rules.Pace) bool {
	calledAt := rec.Lease.HeartbeatAt
	isLagging, waitedLong := AreOverdue(missing, rec, now, p.Minutes(1)), hasWaitedLong(rec, now, p)
	switch {
	// No search decides about rec, or the search had caught up with its call before the burst resumed.
	case !rules.UsesSearch(rec), b.Cleared.After(calledAt):
		return true
	// An outcome from after the burst is held only while the search is known to lag, and at most for longestHold.
	case !b.Includes(rec, p):
		return !isLagging || waitedLong || now.Sub(b.Last) > p.Minutes(lagMemory)
	}
	// One bank can fail for days, and the isolated unknown outcomes of the others must not wait for it. This also ends
	// the holds of an API whose clients never retry, so that no probe succeeds.
	return waitedLong && !isLagging && b.Shown.After(calledAt)
}

// judgeAsProbe returns the verdict for rec while b is probing.
func (b Burst) judgeAsProbe(rec *store.Record, now time.Time, p rules.Pace) Verdict {
	switch {
	case now.Before(b.nextProbeAt(rec, now, p)):
		return Doubt
	// "Not found" would only confirm this payment's decline, so it cannot be the probe. It has let the other payments
	// go first, and if all of their retries were declined too, no further evidence will come.
	case rules.IsDeclineUnconfirmed(rec):
		return Believe
	}
	return Probe
}

// lagMemory is how many minutes after a burst its controls can still hold newer outcomes. Without a limit, a control
// that the bank reversed would delay them forever.
const lagMemory = 24 * 60

func hasWaitedLong(rec *store.Record, now time.Time, p rules.Pace) bool {
	return now.Sub(rec.Lease.HeartbeatAt)-p.Minutes(longestHold) >= rec.Recovery.MaxLatency
}

// JudgeVoid is like [Burst.Judge] for a lookup function that blocks keys. Such a function must not be called for a
// control, so the outcome waits for as long as the burst lasted instead, up to longestWait.
func (b Burst) JudgeVoid(rec *store.Record, now time.Time, p rules.Pace) Verdict {
	calledAt, longest := rec.Lease.HeartbeatAt, p.Minutes(longestWait)
	switch {
	case !rules.UsesSearch(rec) || !b.Includes(rec, p),
		b.isOver(now, p) && now.Sub(b.Last) >= min(b.Last.Sub(b.Since), longest),
		!b.isOver(now, p) && now.Sub(calledAt) >= longest && b.Recent.At.After(calledAt):
		return Believe
	}
	return Doubt
}

// nextProbeAt returns when rec may become the probe. A payment that has been retried already lets the others go first,
// because each retry adds to the chance that it has paid, and because it may be one that can never succeed.
func (b Burst) nextProbeAt(rec *store.Record, now time.Time, p rules.Pace) time.Time {
	// Probes that are not retried promptly pile up, and each of them can still pay twice.
	interval := p.Minutes(quietPeriod) * time.Duration(max(len(b.Probes), 1))
	at := optionaltime.Latest(b.FailedAt, optionaltime.Latest(b.Probes...)).Add(interval)
	if rec.MayHaveUnrecordedEffect() {
		return at.Add(b.HoldTime(now, 0, p))
	}
	return at
}

// AreOverdue reports whether a healthy search would have found one of the controls more than margin ago.
func AreOverdue(controls []Control, rec *store.Record, now time.Time, margin time.Duration) bool {
	return len(controls) > 0 && now.Sub(controls[0].At)-margin > rec.Recovery.MaxLatency
}

// HoldTime returns how long to wait before judging a doubted record again. It grows from one to ten minutes as the
// failures, or the wait after them, go on, because each hold costs a write and one of the message's receives. That
// wait begins only after maxSearchLag.
func (b Burst) HoldTime(now time.Time, maxSearchLag time.Duration, p rules.Pace) time.Duration {
	const share, longest = 10, 10
	from := b.Since
	if b.isOver(now, p) {
		from = b.Last.Add(maxSearchLag)
	}
	untilOver := p.Minutes(quietPeriod) - now.Sub(b.Last)
	return min(max(now.Sub(from)/share, untilOver, p.Minutes(1)), p.Minutes(longest))
}

// ResendAfterOutage returns the time until which a complete outage prolongs rec's wait, or the zero time if it doesn't.
// A search may not begin to catch up until its provider has recovered, so MaxSearchLag counts from the last failure.
//
// A success between rec's call and that failure shows that the outage is partial. It must not prolong the wait, or one
// failing bank, or a steady share of failures, could keep every doubtful payment waiting for days.
func (b Burst) ResendAfterOutage(rec *store.Record, maxSearchLag time.Duration) time.Time {
	calledAt, lasted := rec.Lease.HeartbeatAt, b.Last.Sub(b.Since)
	successes := controlsAfter(calledAt, b.During, []Control{b.Recent})
	isPartial := len(successes) > 0 && successes[0].At.Before(b.Last)
	if !rules.UsesSearch(rec) || !b.IsOpen() || lasted <= 0 || !b.Last.After(calledAt) || isPartial {
		return time.Time{}
	}
	// Spread the lookups in the order of their calls. All at once, they could exceed the search's rate limit.
	const spreadShare = 10
	position := float64(max(calledAt.Sub(b.Since), 0)) / float64(lasted)
	return b.Last.Add(maxSearchLag + time.Duration(position*float64(maxSearchLag/spreadShare)))
}
