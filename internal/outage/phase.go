package outage

import (
	"time"

	"github.com/claimonce/claimonce/internal/rules"
)

// A phase says what a [Burst] is waiting for. A burst normally goes through the phases in this order. It skips those
// for which it has no controls, and starts over if calls begin to fail again. The phase is derived and never stored.
type phase uint8

const (
	// failing waits until no call has prolonged the burst for quietPeriod.
	failing phase = iota
	// awaitingDuring waits until the search shows a success from just before the last failure. A search that indexes
	// the newest payments first would otherwise seem to have caught up.
	awaitingDuring
	// awaitingAfter waits until the search shows a success from after the last failure.
	awaitingAfter
	// probing releases one held payment at a time, until the resend of one succeeds.
	probing
	// awaitingProbe waits until the search shows that resend.
	awaitingProbe
	// declined waits for nothing, because so many probes were declined that the search will get nothing to find.
	declined
	// caughtUp waits for nothing. It is also the phase of a step that has had no burst.
	caughtUp
)

// phase returns what b is waiting for. If that is the search, it also returns the controls, one of which must be found.
func (b Burst) phase(now time.Time, p rules.Pace) (phase, []Control) {
	isOver := b.isOver(now, p)
	// A probe's success still counts if the failures resume, or a provider that often fails would never catch up.
	hasEvidence := isOver || len(b.Retried) > 0
	after := controlsAfter(b.Last, b.After, []Control{b.Recent})
	switch {
	case !b.IsOpen():
		return caughtUp, nil
	case hasEvidence && b.lacksDuring(now, p):
		return awaitingDuring, b.During
	case isOver && len(after) > 0 && !b.Shown.After(b.Last):
		return awaitingAfter, after
	case len(b.Retried) > 0:
		return awaitingProbe, b.Retried
	case len(b.Declined) == maxDeclinedProbes:
		return declined, nil
	case !isOver:
		return failing, nil
	}
	return probing, nil
}

func (b Burst) isOver(now time.Time, p rules.Pace) bool {
	return now.Sub(b.Last) >= p.Minutes(quietPeriod)
}

// lacksDuring reports whether the search has yet to show a control from During, for which no newer control can stand
// in. If there are only one or two, the bank may have reversed them, so they are given up after longestWait.
func (b Burst) lacksDuring(now time.Time, p rules.Pace) bool {
	isMissing := len(b.During) > 0 && b.ShownDuring.Before(b.During[0].At)
	return isMissing && (len(b.During) == maxControls || now.Sub(b.Last) < p.Minutes(longestWait))
}
