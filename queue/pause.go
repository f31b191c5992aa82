package queue

import (
	"context"
	"sync"
	"time"
)

// Pause stops receiving until [Worker.Resume]. Running jobs go on, and messages that have not started are nacked.
// It returns at once, and may be called before Run.
func (w *Worker) Pause() {
	if w.activity.pause() {
		w.log.Info("paused: nothing is received or started until it is resumed")
	}
}

// Resume ends a pause, if there is one.
func (w *Worker) Resume() {
	if lasted, changed := w.activity.resume(); changed {
		w.log.Info("resumed", "after", lasted)
	}
}

// activity says whether the worker may receive and start messages.
//
//nolint:containedctx // A pause is announced by ending a context.
type activity struct {
	mu        sync.Mutex
	stop      context.Context // nil before Run
	active    context.Context
	end       context.CancelFunc
	pausedAt  time.Time // zero if not paused
	resumedAt time.Time
	resumed   chan struct{} // closed at the end of the pause
}

// context returns a context that ends with the next pause or the stop. During a pause it has ended already.
func (a *activity) context() context.Context {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.active
}

func (a *activity) begin(stop context.Context) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.stop = stop
	a.active, a.end = context.WithCancel(stop)
	if !a.pausedAt.IsZero() {
		a.end()
	}
}

func (a *activity) pause() (changed bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.pausedAt.IsZero() {
		return false
	}
	a.pausedAt, a.resumed = time.Now(), make(chan struct{})
	if a.stop != nil {
		a.end()
	}
	return true
}

func (a *activity) resume() (lasted time.Duration, changed bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.pausedAt.IsZero() {
		return 0, false
	}
	lasted, a.pausedAt, a.resumedAt = time.Since(a.pausedAt), time.Time{}, time.Now()
	if a.stop != nil {
		a.active, a.end = context.WithCancel(a.stop)
	}
	close(a.resumed)
	return lasted, true
}

// awaitResume waits for the end of the current pause, if any. It returns false if ctx ends first.
func (a *activity) awaitResume(ctx context.Context) bool {
	a.mu.Lock()
	resumed := a.resumed
	a.mu.Unlock()
	return resumed == nil || await(ctx, resumed)
}

func (a *activity) times() (pausedAt, resumedAt time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.pausedAt, a.resumedAt
}
