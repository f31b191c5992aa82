package engine

import (
	"context"
	"sync"
)

// A writeLock is a mutex whose wait a context can end. It allocates only when somebody has to wait.
type writeLock struct {
	mu    sync.Mutex
	held  bool
	freed chan struct{}
}

func (l *writeLock) lock(ctx context.Context) error {
	for freed := l.try(); freed != nil; freed = l.try() {
		select {
		case <-freed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// mustLock waits without a limit.
func (l *writeLock) mustLock() {
	for freed := l.try(); freed != nil; freed = l.try() {
		<-freed
	}
}

// try takes the lock and returns nil, or returns a channel that the next unlock closes.
func (l *writeLock) try() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.held && l.freed == nil {
		l.freed = make(chan struct{})
	}
	l.held = true
	return l.freed
}

func (l *writeLock) unlock() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.freed != nil {
		close(l.freed)
	}
	l.held, l.freed = false, nil
}
