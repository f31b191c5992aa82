package workertest

import (
	"context"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
)

// Worker is a running consumer.
type Worker struct {
	*consumer.Consumer
	*Tally // set by Rig.Start

	t      *testing.T
	Cancel context.CancelFunc
	Done   chan error
	ended  time.Time
}

// Start runs a new worker until [Worker.Stop].
func (r *Rig) Start() *Worker {
	r.T.Helper()
	w := StartWorker(r.T, r.Consumer())
	r.Mu.Lock()
	defer r.Mu.Unlock()
	w.Tally = r.tallies[w.Consumer]
	return w
}

// StartWorker runs c until [Worker.Stop].
func StartWorker(t *testing.T, c *consumer.Consumer) *Worker {
	t.Helper()
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	w := &Worker{Consumer: c, t: t, Cancel: cancel, Done: make(chan error, 1)}
	go func() {
		err := w.Run(ctx)
		w.ended = time.Now()
		w.Done <- err
	}()
	return w
}

// Stop stops the worker, and returns how long that took.
func (w *Worker) Stop() time.Duration {
	w.t.Helper()
	asked := time.Now()
	w.Cancel()
	if err := <-w.Done; err != nil {
		w.t.Errorf("Run returned %v, want nil", err)
	}
	return w.ended.Sub(asked)
}

// Work runs one worker for a time.
func (r *Rig) Work(d time.Duration) {
	r.T.Helper()
	w := r.Start()
	Elapse(d)
	w.Stop()
}
