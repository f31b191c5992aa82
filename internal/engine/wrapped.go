package engine

import (
	"context"
	"fmt"
	"reflect"

	"github.com/claimonce/claimonce/internal/wrapper"
	"github.com/claimonce/claimonce/store"
)

// checkWrapper refuses a wrapper that would turn off the store's own check, or the guard against a wrong clock.
// Other optional methods need no check here, because their callers report that they are missing.
func checkWrapper(records store.Store) error {
	err := wrapper.Check(records,
		reflect.TypeFor[interface{ Check(context.Context) error }](), reflect.TypeFor[store.SkewMeter]())
	if err != nil {
		return fmt.Errorf("the store %w; embed the concrete type instead of store.Store, or pass these calls on", err)
	}
	return nil
}
