package engine_test

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
)

func TestValuesFollowTheLease(t *testing.T) {
	t.Parallel()
	const ms, s = time.Millisecond, time.Second
	usual := engine.Tuning{
		RenewEvery: 20 * s, OwnerMargin: 5 * s, OutcomeTimeout: 25 * s, StopTimeout: 5 * s, EdgeTimeout: 10 * s,
		PendingBackoff: 30 * s, PendingBackoffMax: time.Hour, RelayEvery: 10 * s,
		ListEvery: time.Minute, AskBackoff: 30 * s, AskBackoffMax: time.Hour, AskDrain: 20 * s, AskWorkers: 4,
	}
	longest := usual
	longest.RenewEvery, longest.OwnerMargin = dedupe.Forever/3, dedupe.Forever/12
	for lease, want := range map[time.Duration]engine.Tuning{
		time.Minute: usual, dedupe.Forever: longest,
		s: {
			RenewEvery: s / 3, OwnerMargin: s / 12, OutcomeTimeout: s, StopTimeout: s, EdgeTimeout: s,
			PendingBackoff: 500 * ms, PendingBackoffMax: s, RelayEvery: s / 6,
			ListEvery: s, AskBackoff: 500 * ms, AskBackoffMax: time.Minute, AskDrain: 20 * s, AskWorkers: 4,
		},
	} {
		if got := (engine.Tuning{}).Derive(lease); got != want {
			t.Errorf("lease %v: got %+v, want %+v", lease, got, want)
		}
	}
}
