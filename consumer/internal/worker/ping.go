package worker

import (
	"context"
	"fmt"
	"time"

	"github.com/claimonce/claimonce/internal/stdext/backoff"
	"github.com/claimonce/claimonce/internal/stdext/safecall"
)

// SuspectStoreOutage is for a running task that keeps retrying a write. If such tasks fill all slots, no claim can
// discover the outage, and the waiting messages would never go to other workers.
func (d *Delivery) SuspectStoreOutage() {
	d.w.mu.Lock()
	defer d.w.mu.Unlock()
	if !d.w.batchMode && !d.isWorkerStopping() { // In both cases, the waiting messages go back anyway.
		d.w.startPingsLocked()
	}
}

func (w *Worker) startPingsLocked() {
	if !w.pinging {
		w.pinging = true
		w.Go(w.pingStoreUntilUp)
	}
}

// pingStoreUntilUp runs after a call to the store has failed. While its pings fail too, the worker receives and starts
// no messages, because it could not claim their keys. A provider has no such loop: only a real message can test it.
func (w *Worker) pingStoreUntilUp(stop context.Context) {
	delays := backoff.Exponential{Base: 100 * time.Millisecond, Max: 15 * time.Second}
	for w.checkStoreDown(stop) && backoff.Sleep(stop, delays.Next()) {
		continue
	}
}

// checkStoreDown pings once, and stops or resumes the receiving and starting of messages.
func (w *Worker) checkStoreDown(stop context.Context) bool {
	var err error
	w.withStallDetection(func() { err = w.pingStore(stop) })
	down := err != nil && stop.Err() == nil // A ping that a shutdown has canceled says nothing about the store.
	w.mu.Lock()
	defer w.mu.Unlock()
	w.pinging = down // While it is set, further store errors start no second loop.
	changed := w.setIntakeBlockedLocked(storeDown, down)
	if down {
		w.storeOutage.recordError(err, time.Now())
		w.reportStoreOutageLocked()
	} else if changed && err == nil {
		// Only a success after a failed ping shows a recovery. If the first ping works, writes may still be failing.
		w.noteStoreRecoveryLocked()
	}
	return down
}

func (w *Worker) pingStore(ctx context.Context) (err error) {
	const pingTimeout = 5 * time.Second
	ctx, cancel := context.WithTimeout(ctx, pingTimeout)
	defer cancel()
	if panicErr := safecall.RunInGoroutine(func() { err = w.processor.PingStore(ctx) }); panicErr != nil {
		return fmt.Errorf("the store %w", panicErr)
	}
	return err
}
