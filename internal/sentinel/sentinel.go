// Package sentinel holds the errors that packages share without importing each other.
package sentinel

import "errors"

var (
	// ErrSetup means that only a person can fix the problem.
	ErrSetup = errors.New("set-up cannot work")
	// ErrDraining is the cause of a handler's cancelled context when its worker stops.
	ErrDraining = errors.New("worker is draining")
	// ErrRelayed matches a failure to send messages that a running relay will send.
	ErrRelayed = errors.New("left to the relay")
	// ErrRedirected means that an HTTP handler answered 307 or 308.
	ErrRedirected = errors.New("the request was redirected")
)
