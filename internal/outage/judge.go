package outage

import (
	"context"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// This file gathers the evidence for [Burst.Judge], and answers a reconciler's questions about one record.

// These limits are real durations, whatever the pace, because they concern the people who get paged.
const (
	longBurst   = 6 * time.Minute  // how long calls may fail before someone is alerted
	maxBurstGap = 3 * time.Minute  // how long after the last failure that alert is repeated
	maxLag      = 10 * time.Minute // how long beyond maxLatency a payment may stay invisible
)

// A Finder calls the lookup function for a payment that was made. It returns the id that its step got, and the one that
// the lookup found, if any.
type Finder func(context.Context, rules.Payment) (paidID, foundID string, _ error)

// A Miss reports a payment that a healthy search would have found by now.
type Miss struct {
	Key       store.Key
	IsLasting bool  // Somebody must be alerted.
	Err       error // of the last search
}

// burstOf returns the burst that decides about rec, as far as this process knows, and its step.
func (w Watch) burstOf(rec *store.Record) (_ Burst, step string) {
	all := w.bursts()
	step = all.StepToJudge(rec, w.host.Pace())
	return all[step], step
}

// Judge says what a "not found" for rec is worth. Call it before the search, because a control vouches only for
// searches that begin after it was found.
func (w Watch) Judge(ctx context.Context, rec *store.Record, find Finder, report func(Miss)) Verdict {
	if len(w.load(ctx)) == 0 {
		return Believe
	}
	for {
		b, step := w.burstOf(rec)
		verdict, controls := b.Judge(rec, w.host.Now(), w.host.Pace())
		if len(controls) == 0 {
			return verdict
		}
		hasNews := func() bool { return w.bursts()[step].HasShownMoreThan(b) }
		w.searchOneAtATime(ctx, step, func() bool {
			if hasNews() {
				return true
			}
			found, err := w.searchForControls(ctx, step, controls, find)
			if !found && ctx.Err() == nil {
				w.reportIfOverdue(rec, controls, err, report)
			}
			return found
		})
		if !hasNews() {
			return verdict
		}
	}
}

// JudgeVoid is like [Watch.Judge] for a lookup function that blocks keys.
func (w Watch) JudgeVoid(ctx context.Context, rec *store.Record) Verdict {
	w.load(ctx)
	b, _ := w.burstOf(rec)
	return b.JudgeVoid(rec, w.host.Now(), w.host.Pace())
}

// searchOneAtATime calls search, which reports whether it has found a control. Thousands of records may ask for the
// same controls at once, so the searches run one at a time, and pause after a miss.
func (w Watch) searchOneAtATime(ctx context.Context, step string, search func() (found bool)) {
	if w.searching.Lock(ctx) != nil {
		return
	}
	defer w.searching.Unlock()
	if time.Since(w.missedAt[step]) >= w.host.Pace().Minutes(burstSearchPause) && !search() {
		w.missedAt[step] = time.Now()
	}
}

// searchForControls looks up the controls until it finds one, and adds that to the step's burst.
func (w Watch) searchForControls(
	ctx context.Context, step string, controls []Control, find Finder,
) (found bool, lastErr error) {
	for _, c := range controls {
		var paidID, foundID string
		if paidID, foundID, lastErr = find(ctx, c.payment()); foundID == "" {
			continue
		}
		w.update(ctx, step, func(b Burst) (Burst, bool) {
			if c.IsRetry && foundID != paidID {
				return b.WithOtherPayment(c, w.host.Pace()), true
			}
			return b.WithShown(c, w.host.Pace()), true
		})
		return true, nil
	}
	return false, lastErr
}

func (w Watch) reportIfOverdue(rec *store.Record, controls []Control, err error, report func(Miss)) {
	switch now := w.host.Now(); {
	case AreOverdue(controls, rec, now, maxLag):
		report(Miss{Key: controls[len(controls)-1].Key, IsLasting: true, Err: err})
	case AreOverdue(controls, rec, now, 0) && w.Due("missed"):
		report(Miss{Key: controls[0].Key})
	}
}

// MustHold reports whether a lookup that began under verdict, and failed or found nothing, leaves rec held. If rec gets
// to be the probe instead, the other records have to wait for it.
func (w Watch) MustHold(ctx context.Context, rec *store.Record, verdict Verdict, failed bool) (held, isProbe bool) {
	_, step := w.burstOf(rec)
	now, pace := w.host.Now().UTC().Truncate(time.Millisecond), w.host.Pace()
	switch {
	// A lookup that keeps failing must reach an operator as usual, and a hold would restart its count.
	case verdict == Believe, failed && rec.Reconcile.Attempts > 1:
		return false, false
	case verdict == Doubt:
		return true, false
	case failed: // Otherwise every held record would try the failing search in turn.
		w.update(ctx, step, func(b Burst) (Burst, bool) { return b.WithFailedProbe(now, pace), true })
		return true, false
	}
	isProbe = w.update(ctx, step, func(b Burst) (Burst, bool) {
		verdict, _ := b.Judge(rec, now, pace)
		return b.WithProbe(now, pace), verdict == Probe
	})
	return !isProbe, isProbe
}

// HoldTime is [Burst.HoldTime] for the burst that decides about rec.
func (w Watch) HoldTime(rec *store.Record, maxSearchLag time.Duration) time.Duration {
	b, _ := w.burstOf(rec)
	return b.HoldTime(w.host.Now(), maxSearchLag, w.host.Pace())
}

// ResendAfterOutage is [Burst.ResendAfterOutage] for the burst that decides about rec.
func (w Watch) ResendAfterOutage(rec *store.Record, maxSearchLag time.Duration) time.Time {
	b, _ := w.burstOf(rec)
	return b.ResendAfterOutage(rec, maxSearchLag)
}

// IsLong reports whether calls have kept failing for long enough to alert someone.
func (w Watch) IsLong(rec *store.Record, maxSearchLag time.Duration) bool {
	b, _ := w.burstOf(rec)
	keepsFailing := b.Last.Sub(b.Since) > longBurst && w.host.Now().Sub(b.Last) < maxBurstGap
	failedFor := b.FailedAt.Sub(b.Since)
	// If other calls succeed, one retry that fails an hour after a blip does not make an hour's outage. That takes a
	// retry that fails after two waits, and concerns only the burst's own payments.
	retriesKeepFailing := b.IsOpen() && b.Includes(rec, w.host.Pace()) && failedFor > longBurst+2*maxSearchLag
	probeFailed := b.FailedAt.After(b.Last) && (b.AwaitsSuccess() && failedFor > longBurst || retriesKeepFailing)
	return keepsFailing || probeFailed
}

// IsSilent reports whether no call has succeeded since rec's burst ended, over longBurst ago. It is false while a probe
// is pending, whose result will show whether the outage lasts.
func (w Watch) IsSilent(rec *store.Record) bool {
	b, _ := w.burstOf(rec)
	return b.Includes(rec, w.host.Pace()) && b.AwaitsSuccess() && w.host.Now().Sub(b.Last) > longBurst &&
		len(b.Probes) == 0
}

// Refresh learns what the other processes know, unless it has just done so.
func (w Watch) Refresh(ctx context.Context) { w.load(ctx) }
