// Package sentinel holds the errors that packages share without importing each other.
package sentinel

import (
	"errors"

	"github.com/claimonce/claimonce/dedupe/outcome"
)

var (
	// ErrDraining is the cause of a handler's canceled context when its worker stops.
	// It is here for package worker, which may import nothing of dedupe.
	ErrDraining = outcome.ErrDraining
	// ErrLeftToRelay matches a failure to send outbox messages that a background sender (outbox.Relay) will retry. The
	// HTTP middleware can then report success, instead of asking its client to retry.
	ErrLeftToRelay = errors.New("left to the relay")
	// ErrRedirected means that an HTTP handler returned 307 or 308. The client will send the same idempotency key to
	// the new URL. This error makes the engine accept that request, instead of rejecting it as a different one with a
	// reused key.
	ErrRedirected = errors.New("the request was redirected")
)
