package reconcile

import (
	"context"
	"errors"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/guard"
	"github.com/claimonce/claimonce/internal/retry"
	"github.com/claimonce/claimonce/store"
)

// contained calls f and turns a panic of the store into an error.
func contained(f func() error) (err error) {
	defer guard.Recover(&err, "the store")
	return f()
}

// retried repeats f until it gives an answer, or ctx ends.
func retried(ctx context.Context, f func() error) (tries int, err error) {
	for pause := 200 * time.Millisecond; ; pause *= 2 {
		tries++
		if err = contained(f); err == nil || final(err) {
			return tries, err
		}
		if !retry.Sleep(ctx, pause) {
			return tries, err
		}
	}
}

// final reports whether a retry would get the same error.
func final(err error) bool {
	for _, answer := range []error{
		store.ErrConflict, dedupe.ErrRefused, store.ErrTooLarge, store.ErrRejected,
		dedupe.ErrSetup, store.ErrNewerSchema, store.ErrDamaged,
	} {
		if errors.Is(err, answer) {
			return true
		}
	}
	return false
}
