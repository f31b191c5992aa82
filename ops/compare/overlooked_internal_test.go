package compare

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/store"
)

func TestOnlyARetryAllowedAsUnpaidContradictsAPayment(t *testing.T) {
	t.Parallel()
	const none, open, resolved = store.UnknownEffectNone, store.UnknownEffectOpen, store.UnknownEffectResolved
	started := time.Unix(1, 0)
	for name, c := range map[string]struct {
		state    store.State
		effect   store.UnknownEffect
		restarts int
		want     bool
	}{
		"the record says that no payment was found":   {store.StateRetryable, resolved, 0, true},
		"the operator's change was not a retry":       {store.StateRetryable, open, 0, false},
		"no attempt can have had an effect":           {store.StateRetryable, none, 1, false},
		"the operator's retry has started the step":   {store.StateInProgress, open, 1, true},
		"the operator's retry has an unknown outcome": {store.StateUnknown, open, 1, false},
	} {
		rec := store.Record{
			State: c.state, UnknownEffect: c.effect, DecidedAt: started.Add(time.Hour),
			Retry: store.Retry{Restarts: c.restarts},
			Steps: []store.Step{{Name: "pay", State: store.StepStarted, StartedAt: started}},
		}
		rec.Recovery.Mode = store.Rerun
		if got := awaitsRetryAsUnpaid(&rec); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

// A worker that crashes can leave a paid step unrecorded.
func TestUnrecordedStepIsExpectedToBeUnpaidOnceARetryIsAllowed(t *testing.T) {
	t.Parallel()
	for effect, want := range map[store.UnknownEffect]expectedStepOutcome{
		store.UnknownEffectOpen:     effectUnknown,
		store.UnknownEffectResolved: noEffect,
	} {
		rec := store.Record{State: store.StateRetryable, UnknownEffect: effect}
		rec.Recovery.Mode = store.Rerun
		if got := expectedEffectIfUnrecorded(&rec); got != want {
			t.Errorf("%v: got %v, want %v", effect, got, want)
		}
	}
}
