// Package ctxmutex provides a mutex whose wait can be canceled.
package ctxmutex

import (
	"context"
	"sync"
)

// A Mutex is a mutex whose Lock method can be canceled through a context. It allocates only under contention.
type Mutex struct {
	mu       sync.Mutex
	held     bool
	unlocked chan struct{}
}

// Lock acquires the lock, or returns the cause of ctx if that is done first.
func (m *Mutex) Lock(ctx context.Context) error {
	for unlocked := m.tryLock(); unlocked != nil; unlocked = m.tryLock() {
		select {
		case <-unlocked:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// MustLock acquires the lock, waiting indefinitely if necessary.
func (m *Mutex) MustLock() {
	for unlocked := m.tryLock(); unlocked != nil; unlocked = m.tryLock() {
		<-unlocked
	}
}

// Unlock releases the lock.
func (m *Mutex) Unlock() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.unlocked != nil {
		close(m.unlocked)
	}
	m.held = false
	m.unlocked = nil
}

// tryLock acquires the lock and returns nil if the lock is free. Otherwise it returns a channel that is closed on the
// next unlock.
func (m *Mutex) tryLock() <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.held && m.unlocked == nil {
		m.unlocked = make(chan struct{})
	}
	m.held = true
	return m.unlocked
}
