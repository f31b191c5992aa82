package engine

import (
	"context"

	"github.com/claimonce/claimonce/store"
)

// A StepWatcher is the store of package consumertest. It crashes a worker inside a step, where no write marks the time.
type StepWatcher interface {
	// WatchStep returns the effect's context, and a function to call after the effect. An error replaces the effect.
	WatchStep(ctx context.Context, step string) (_ context.Context, after func(), _ error)
}

// performWatched is perform, with a [StepWatcher] around the effect if there is one.
// The watcher never gets the effect, because every handler's closure would then move to the heap.
func (op *Operation) performWatched(ctx context.Context, name, key string, effect Effect) (store.Mark, error) {
	watcher, ok := op.ledger.store.(StepWatcher)
	if !ok {
		return op.perform(ctx, name, key, effect)
	}
	return op.perform(ctx, name, key, func(ctx context.Context, key string) (string, error) {
		ctx, after, err := watcher.WatchStep(ctx, name)
		if err != nil {
			return "", err
		}
		defer after()
		return effect(ctx, key)
	})
}
