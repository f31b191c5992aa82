package dedupe

import (
	"fmt"
	"time"

	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/store"
)

// A Recovery says what happens if a worker dies during an effect, or if a handler returns a plain error.
// It has no default, because a wrong guess either pays twice or strands work.
//
//	AtLeastOnce()      it runs again
//	AtMostOnce()       a person decides
//	SameKey(memory)    it runs again with the same key, while the provider remembers that key
//	reconcile.LookUp   the provider is asked whether it happened
//	reconcile.Void     the provider is told to refuse the key, and then asked
//
// The last three protect only effects inside a [Step], and warn of a handler that completes without one.
// Under every recovery, a handler that has a step must put every effect in one: the code around a step runs again.
//
// Each claim stores what protects its attempt. So deploying another recovery repeats no earlier attempt.
//
// A Recovery is opaque: it has no public fields or methods.
type Recovery = recovery

// AtLeastOnce runs an interrupted handler again. Use it if a repeat does no harm, or if the handler writes only in the
// completion's transaction. Duplicates of a completed operation still don't run, and neither do finished steps.
func AtLeastOnce() Recovery {
	return engine.NewRecovery(engine.Plan{Name: "AtLeastOnce", Mode: store.Rerun})
}

// AtMostOnce leaves an interrupted handler to a person, whether or not it was in a step.
// Use it if the provider neither accepts keys nor can be asked.
func AtMostOnce() Recovery {
	return engine.NewRecovery(engine.Plan{Name: "AtMostOnce", Mode: store.Reconcile})
}

// SameKey runs an interrupted step again with the same key. Use it if the provider executes each key once.
//
// memory is how long the provider remembers a key, or [Forever]. After that time, a person decides about a step that
// may have taken effect.
func SameKey(memory time.Duration) Recovery {
	p := engine.Plan{Name: "SameKey", Mode: store.Rerun, Memory: memory, NeedsSteps: true}
	if memory <= 0 || memory > Forever {
		p.Err = fmt.Errorf("SameKey got %v; pass how long the provider remembers a key, or dedupe.Forever", memory)
	}
	return engine.NewRecovery(p)
}
