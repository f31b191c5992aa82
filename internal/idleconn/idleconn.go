// Package idleconn lets a consumer close the idle connections of the stores and senders in this module. They have no
// Close method, because consumers and clients can share them, but each idle connection keeps goroutines alive.
package idleconn

import (
	"reflect"
	"sync/atomic"
)

// A Hook holds the function that closes a component's idle connections. A component embeds it through an unexported
// type alias, so that its public API gains no field or method. The zero value closes nothing.
type Hook struct{ f atomic.Pointer[func()] }

func (h *Hook) idleConnectionsHook() *Hook { return h }

// Set sets the function that [Close] calls. The component must remain usable during and after a call to f.
func Set(h *Hook, f func()) { h.f.Store(&f) }

// Close closes the idle connections of each component that embeds a [Hook], and ignores the others.
func Close(components ...any) {
	for _, component := range components {
		c, ok := component.(interface{ idleConnectionsHook() *Hook })
		if !ok || reflect.ValueOf(component).IsZero() { // A test may pass a nil pointer for a store.
			continue
		}
		if f := c.idleConnectionsHook().f.Load(); f != nil {
			(*f)()
		}
	}
}
