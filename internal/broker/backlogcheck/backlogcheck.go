// Package backlogcheck asks a source whether messages are waiting behind the ones whose outcomes are unknown.
//
// The question is a context value for the source's Check, so that it passes through a wrapped source. A source that
// doesn't know about it runs its usual check, and leaves the question unanswered.
package backlogcheck

import (
	"context"

	"github.com/claimonce/claimonce/internal/std/safecall"
	"github.com/claimonce/claimonce/queue"
)

// A Question is what a source gets from [From]. The source answers it before Check returns, and checks nothing else.
type Question struct {
	// Unknown is the number of messages that wait because of their own outcome, or 0 if they have not been counted.
	Unknown int
	// NothingWaits is the answer. A source sets it only if it is sure.
	NothingWaits bool
}

type contextKey struct{}

// From returns the question that ctx carries, or nil.
func From(ctx context.Context) *Question {
	q, _ := ctx.Value(contextKey{}).(*Question)
	return q
}

// MayHaveBacklog reports whether messages wait behind those with unknown outcomes, or the source cannot tell.
func MayHaveBacklog(ctx context.Context, source queue.Source, unknown int) bool {
	q := &Question{Unknown: unknown}
	err := safecall.RunErrInGoroutine(func() error {
		if check := source.Describe().Check; check != nil {
			return check(context.WithValue(ctx, contextKey{}, q))
		}
		return nil
	})
	return err != nil || !q.NothingWaits
}
