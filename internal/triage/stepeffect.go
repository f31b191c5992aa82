package triage

import (
	"slices"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// A StepEffect says in which attempt a completed step took effect, as far as its record shows.
type StepEffect struct {
	AttemptAt time.Time // a time at which that attempt was running; zero if the record does not show the attempt
	OrEarlier bool      // An earlier attempt may have had the effect instead.
	Operator  string    // who recorded the effect, if anybody did; they may also have paid by hand after the attempt
}

// EffectOf returns what rec shows about the effect of one of its completed steps.
func EffectOf(rec store.Record, step store.Step) StepEffect {
	confirmations := []string{rules.HistorySucceeded, rules.HistoryFound, rules.HistoryResolved}
	for _, e := range slices.Backward(rec.History) {
		if e.Step == step.Name && slices.Contains(confirmations, e.Event) {
			return StepEffect{e.AttemptAt, e.OrEarlier, e.Operator}
		}
	}
	// A step has no entry if the attempt that started it also completed it. But a full history drops entries, and an
	// older release drops all of them, so a later attempt may have completed it after all.
	hasGap := len(rec.History) == 0 ||
		slices.ContainsFunc(rec.History, func(e store.HistoryEntry) bool { return e.Omitted > 0 })
	if hasGap && step.StartedAt.Before(rec.Lease.ClaimedAt) {
		return StepEffect{}
	}
	return StepEffect{AttemptAt: step.StartedAt}
}
