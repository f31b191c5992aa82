package outage

import (
	"slices"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/std/optionaltime"
	"github.com/claimonce/claimonce/store"
)

// This file describes a burst of unknown outcomes, and the evidence that the provider's search has caught up with it.
// count.go notices a burst, phase.go says what it waits for, and verdict.go decides what follows for a record.

// A Burst is the latest period in which many calls of one step ended with unknown outcomes. Each step has its own,
// because steps may use different providers. The processes of a reconcile group share their bursts as JSON.
//
// Invariants:
//   - Within one burst, Since only moves back and the other times only forward, so copies can be combined in any order
//     with [Burst.Merge].
//   - Each list is sorted by time, and is replaced rather than modified.
type Burst struct {
	Since    time.Time `json:"since,omitzero"`
	Last     time.Time `json:"last,omitzero"`      // the last failure that prolonged the burst
	FailedAt time.Time `json:"failed_at,omitzero"` // like Last, but includes the failures of probes

	// During holds the last successes before Last. They reveal a search that indexes new payments before older ones.
	During []Control `json:"during,omitzero"`
	After  []Control `json:"after,omitzero"` // the first successes after Last, other than retries
	// Retried holds successful retries of the burst's own payments. Unlike the other controls, they rarely come from a
	// bank or tenant that was healthy all along.
	Retried []Control `json:"retried,omitzero"`
	Recent  Control   `json:"recent,omitzero"` // renewed regularly, in case the burst never ends

	ShownDuring time.Time `json:"shown_during,omitzero"` // the At of the newest control in During that was found
	Shown       time.Time `json:"shown,omitzero"`        // the same for any control
	Cleared     time.Time `json:"cleared,omitzero"`      // the same for Retried; the search has caught up to this time

	Refuted []time.Time `json:"refuted,omitzero"` // the At of each probe for which another payment was found

	Probes []time.Time `json:"probes,omitzero"` // when each probe since FailedAt was released
	// Declined is when the provider declined each probe since FailedAt. Such a probe gives the search nothing to find.
	Declined []time.Time `json:"declined,omitzero"`

	HasIDs bool `json:"has_ids,omitzero"` // the step has returned an id other than its downstream key
}

// A Control is a call that is known to have succeeded, so a search that has caught up must find it.
type Control struct {
	Key  store.Key `json:"key"`
	Step string    `json:"step"`
	At   time.Time `json:"at"` // no later than the call
	// IsRetry is true if an earlier request with the same key may have paid too, and could be found instead.
	IsRetry bool `json:"is_retry,omitzero"`
}

func (c Control) payment() rules.Payment { return rules.Payment{Key: c.Key, Step: c.Step} }

func (c Control) isSameCall(o Control) bool { return c.payment() == o.payment() }

// maxControls limits each list of controls. A list needs more than one, because a lookup never finds a payment that the
// bank has since reversed.
const maxControls = 3

// These durations are in minutes, at a [rules.Pace].
const (
	lateShare     = 1  // how long after Last a failure may be missing from a shared Burst
	quietPeriod   = 2  // how long after Last a burst is over, and the time between probes
	mergeGap      = 5  // bursts that are closer together count as one
	renewalPeriod = 10 // how often Recent is renewed
	// longestWait is how long an outcome waits for evidence that may never come, such as a probe. A hold has no limit
	// while the search is known to lag.
	longestWait = 60
	// longestHold is longestWait for a hold, which begins only when the first lookup is due.
	longestHold = 55
)

// IsOpen reports whether there has been a burst that the search is not known to have caught up with.
func (b Burst) IsOpen() bool { return !b.Last.IsZero() && !b.Cleared.After(b.Last) }

// AwaitsSuccess reports whether the burst is open and no call has succeeded since.
func (b Burst) AwaitsSuccess() bool {
	return b.IsOpen() && len(controlsAfter(b.Last, b.After, b.Retried)) == 0
}

// Includes reports whether rec's operation began before the burst ended, or up to lateShare after it. That takes in
// older operations, because a failing search can hide payments from before the outage.
func (b Burst) Includes(rec *store.Record, p rules.Pace) bool {
	return !b.Last.IsZero() && rec.CreatedAt.Sub(b.Last) <= p.Minutes(lateShare)
}

// Merge returns everything that b and other know about the latest burst.
func (b Burst) Merge(other Burst, p rules.Pace) Burst {
	if other.Last.After(b.Last) {
		b, other = other, b
	}
	if b.Since.Sub(other.FailedAt) < p.Minutes(mergeGap) {
		b.Since = optionaltime.Earliest(b.Since, other.Since)
	}
	b.FailedAt = optionaltime.Latest(b.FailedAt, other.FailedAt)
	b.ShownDuring = optionaltime.Latest(b.ShownDuring, other.ShownDuring)
	b.Shown = optionaltime.Latest(b.Shown, other.Shown)
	b.Cleared = optionaltime.Latest(b.Cleared, other.Cleared)
	b.HasIDs = b.HasIDs || other.HasIDs
	b.Refuted = timesSince(b.Since, maxControls, b.Refuted, other.Refuted)

	b.During = lastN(controlsAfter(b.Since, b.During, other.During), maxControls)
	settled := optionaltime.Latest(b.Since, b.Cleared, optionaltime.Latest(b.Refuted...))
	b.Retried = lastN(controlsAfter(settled, b.Retried, other.Retried), maxControls)
	after := controlsAfter(b.Last, b.After, other.After)
	b.After = after[:min(len(after), maxControls)]
	if other.Recent.At.After(b.Recent.At) {
		b.Recent = other.Recent
	}
	b.Probes = timesSince(b.FailedAt, maxUnansweredProbes, b.Probes, other.Probes)
	b.Declined = timesSince(b.FailedAt, maxDeclinedProbes, b.Declined, other.Declined)
	return b
}

// timesSince returns the last n distinct times that are not before from, oldest first.
func timesSince(from time.Time, n int, lists ...[]time.Time) []time.Time {
	times := slices.DeleteFunc(slices.Concat(lists...), from.After)
	slices.SortFunc(times, time.Time.Compare)
	return lastN(slices.CompactFunc(times, time.Time.Equal), n)
}

// controlsAfter returns the distinct controls that are later than t, oldest first.
func controlsAfter(t time.Time, lists ...[]Control) (controls []Control) {
	for _, c := range slices.Concat(lists...) {
		if c.At.After(t) && !slices.ContainsFunc(controls, c.isSameCall) {
			controls = append(controls, c)
		}
	}
	slices.SortStableFunc(controls, func(x, y Control) int { return x.At.Compare(y.At) })
	return controls
}

// WithShown returns b after a search has found c, one of the controls that [Burst.Judge] asked for.
func (b Burst) WithShown(c Control, p rules.Pace) Burst {
	news := Burst{Shown: c.At}
	if slices.ContainsFunc(b.During, c.isSameCall) {
		news.ShownDuring = c.At
	}
	if slices.ContainsFunc(b.Retried, c.isSameCall) {
		news.Cleared = c.At
	}
	return b.Merge(news, p)
}

// WithOtherPayment returns b after the search for the probe c has found a different payment. The probe had paid before
// its retry, so the search may have come no further than that first payment. Another probe is needed, unless this
// happens so often that the lookup function must be returning another kind of id.
func (b Burst) WithOtherPayment(c Control, p rules.Pace) Burst {
	if len(b.Refuted) == maxControls {
		return b.WithShown(c, p)
	}
	return b.Merge(Burst{Refuted: []time.Time{c.At}}, p)
}

// HasShownMoreThan reports whether b has evidence that an earlier copy of it lacks.
func (b Burst) HasShownMoreThan(earlier Burst) bool {
	return b.Shown.After(earlier.Shown) || b.ShownDuring.After(earlier.ShownDuring) ||
		b.Cleared.After(earlier.Cleared) ||
		optionaltime.Latest(b.Refuted...).After(optionaltime.Latest(earlier.Refuted...))
}

// WithProbe returns b after a probe was released.
func (b Burst) WithProbe(now time.Time, p rules.Pace) Burst {
	return b.Merge(Burst{Probes: []time.Time{now}}, p)
}

// WithFailedProbe returns b after a probe's retry, or the search that precedes it, has failed. That does not prolong
// the burst, because a few payments that can never succeed must not hold every later unknown outcome.
func (b Burst) WithFailedProbe(now time.Time, p rules.Pace) Burst {
	return b.Merge(Burst{FailedAt: now}, p)
}

// lastN returns the last n elements of s, or nil if s is empty.
func lastN[T any](s []T, n int) []T {
	if len(s) == 0 {
		return nil
	}
	return s[max(len(s)-n, 0):]
}
