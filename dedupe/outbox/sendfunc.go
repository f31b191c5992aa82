package outbox

import (
	"context"

	"github.com/claimonce/claimonce/store"
)

// A SendFunc is a [store.Sender] that has nothing to check.
type SendFunc func(ctx context.Context, d store.Dispatch) error

// Check implements [store.Sender].
func (SendFunc) Check(store.Dispatch) error { return nil }

// Send implements [store.Sender].
func (f SendFunc) Send(ctx context.Context, d store.Dispatch) error { return f(ctx, d) }
