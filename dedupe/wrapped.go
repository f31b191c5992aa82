package dedupe

import (
	"context"
	"fmt"
	"reflect"

	"github.com/claimonce/claimonce/internal/wrapper"
)

// checkWrapper refuses a wrapper that would turn off the store's own check, the guard against a wrong clock, or large
// results. Other optional methods need no check here, because their callers report that they are missing.
func checkWrapper(store Store) error {
	err := wrapper.Check(store, reflect.TypeFor[interface{ Check(context.Context) error }](),
		reflect.TypeFor[SkewMeter](), reflect.TypeFor[ResultFetcher](), reflect.TypeFor[ResultFinder]())
	if err != nil {
		return fmt.Errorf("the store %w; embed the concrete type instead of dedupe.Store, or pass these calls on", err)
	}
	return nil
}
