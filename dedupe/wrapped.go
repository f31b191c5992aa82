package dedupe

import (
	"context"
	"fmt"
	"reflect"

	"github.com/claimonce/claimonce/internal/wrapper"
)

// checkWrapper refuses a wrapper that would turn off the store's own check, or the guard against a wrong clock.
// Other optional methods need no check here, because their callers report that they are missing.
func checkWrapper(store Store) error {
	err := wrapper.Check(store,
		reflect.TypeFor[interface{ Check(context.Context) error }](), reflect.TypeFor[SkewMeter]())
	if err != nil {
		return fmt.Errorf("the store %w; embed the concrete type instead of dedupe.Store, or pass these calls on", err)
	}
	return nil
}
