package oncall

import (
	"fmt"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/tuning"
	"github.com/claimonce/claimonce/store"
)

// This file says who can answer for an unknown outcome. The tools do not know the workers' settings, so they judge by
// the record alone. If it leaves a doubt, they name a person: nobody must wait for a finder that will not come.

// askingPause is how long after its lease a running reconciler has surely asked again, even one on a schedule.
const askingPause = 15 * time.Minute

// waitsForFinder reports whether a reconciler of the record's source can still resolve it.
func waitsForFinder(rec store.Record, now time.Time) bool {
	if !rec.AwaitsFinder() || rules.LostItsKey(&rec) || finderHasStopped(rec, now) {
		return false
	}
	if rec.KeyExpiresAt.IsZero() {
		return true
	}
	return now.Before(rec.KeyExpiresAt) && rec.Generation == 0 // After a Void, the step would get another key.
}

// finderHasStopped reports whether a finder has asked about the record, and no longer does.
// Without a source, only a request makes it ask, so a long pause means nothing.
func finderHasStopped(rec store.Record, now time.Time) bool {
	if rec.Questions == 0 || now.Before(rec.TakenUntil) {
		return false
	}
	return rec.Questions >= tuning.GiveUp || rec.Source != "" && now.Sub(rec.TakenUntil) > askingPause
}

// whoResolves says whom an unknown outcome waits for.
func whoResolves(rec store.Record, now time.Time) []string {
	const onlyAPerson = "It waits until a person resolves it."
	switch {
	case finderHasStopped(rec, now):
		return []string{fmt.Sprintf("A finder has stopped asking after question %d.", rec.Questions), onlyAPerson}
	case !waitsForFinder(rec, now):
		return []string{onlyAPerson}
	case now.Before(rec.TakenUntil):
		return []string{"It waits for " + theFinder(rec) + ", which is asking and may resolve it before you do."}
	case rec.Source == "":
		return []string{"It names no source, so a finder is asked only when its next request comes."}
	}
	return []string{
		"It waits for " + theFinder(rec) + ".",
		"If that source was renamed or shut down, send its message to the new queue, or redrive it there.",
		"Or run a worker or a reconcile.Runner with Ledger.Source set to the old name.",
		"Do either only if the new finder asks the same provider. Otherwise it finds nothing, and the step runs again.",
	}
}

func theFinder(rec store.Record) string {
	if rec.Source == "" {
		return "its finder"
	}
	return "the finder of “" + rec.Source + "”"
}
