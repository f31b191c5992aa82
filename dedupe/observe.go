package dedupe

import (
	"context"
	"errors"

	"github.com/claimonce/claimonce/internal/guard"
)

// Observers makes one callback for [Config].Observe of several.
func Observers(all ...func(context.Context, Observation)) func(context.Context, Observation) {
	return func(ctx context.Context, o Observation) {
		var faults []error
		for _, f := range all {
			if f != nil {
				faults = append(faults, guard.Call(func() { f(ctx, o) }))
			}
		}
		if err := errors.Join(faults...); err != nil {
			panic(err) // whoever calls it logs that: none of the others may miss what happened
		}
	}
}
