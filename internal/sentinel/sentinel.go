// Package sentinel holds the errors that packages dedupe and queue share, so that neither imports the other.
package sentinel

import "errors"

var (
	// ErrSetup means that only a person can fix the problem.
	ErrSetup = errors.New("set-up cannot work")
	// ErrDraining is the cause of a handler's cancelled context when its worker stops.
	ErrDraining = errors.New("worker is draining")
)
