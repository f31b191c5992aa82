package reconcile

import (
	"context"
	"errors"

	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// maxHungSearches limits the goroutines that a lookup function can keep by ignoring its context.
const maxHungSearches = 64

// Search implements [engine.ProviderLookups]. It does nothing under Void, whose function would block the key.
func (s *stepLookupSet) Search(ctx context.Context, rec store.Record) (found bool, _ error) {
	switch {
	case s.voidsKeys:
		return false, nil
	case s.hungSearches.Load() >= maxHungSearches:
		return false, errAllLookupsHung
	}
	var (
		resolution rules.Resolve
		err        error
	)
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer func() { _ = recover() }() // A panic says nothing about the provider, and the reconciler reports it.
		resolution, err = s.lookup(engine.WithCallKind(ctx, engine.CallLookup), rec, false)
	}()
	select {
	case <-done:
	case <-ctx.Done():
		s.hungSearches.Add(1)
		go func() {
			<-done
			s.hungSearches.Add(-1)
		}()
		return false, ctx.Err()
	}
	if failure, ok := errors.AsType[*lookupError](err); ok {
		return false, failure
	}
	return err == nil && resolution.StepTookEffect, ctx.Err()
}
