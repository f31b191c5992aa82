package worker

import (
	"context"
	"fmt"
	"time"

	"github.com/claimonce/claimonce/internal/std/backoff"
	"github.com/claimonce/claimonce/internal/std/safecall"
)

// SuspectStoreOutage makes the worker ping the store. A running task calls it when it has to keep retrying a write.
// Without it, such tasks could fill every slot, leaving no new claim to detect the outage, and the waiting messages
// would never be released to other workers.
func (d *Delivery) SuspectStoreOutage() {
	d.w.mu.Lock()
	defer d.w.mu.Unlock()
	if !d.w.batchMode && !d.isWorkerStopping() { // In both cases, the waiting messages are requeued anyway.
		d.w.startPingsLocked()
	}
}

func (w *Worker) startPingsLocked() {
	if !w.pinging {
		w.pinging = true
		w.Go(w.pingStoreUntilUp)
	}
}

// pingStoreUntilUp pings the store after a failed call, until a ping succeeds. While the pings fail, the worker neither
// receives nor starts messages, because it would be unable to claim their keys. There is no equivalent for the
// provider, which can be tried only with a real message.
func (w *Worker) pingStoreUntilUp(ctx context.Context) {
	delays := backoff.Exponential{Base: 100 * time.Millisecond, Max: 15 * time.Second}
	for w.checkStoreDown(ctx) && backoff.Sleep(ctx, delays.Next()) {
		continue
	}
}

// checkStoreDown pings the store once, blocks or unblocks intake accordingly, and reports whether the store is down.
func (w *Worker) checkStoreDown(ctx context.Context) bool {
	var err error
	w.withStallDetection(func() { err = w.pingStore(ctx) })
	down := err != nil && ctx.Err() == nil // A ping canceled by shutdown does not mean that the store is down.
	w.mu.Lock()
	defer w.mu.Unlock()
	w.pinging = down // Keeps further store errors from starting a second ping loop.
	changed := w.setIntakeBlockedLocked(storeDown, down)
	if down {
		w.storeOutage.recordError(err, time.Now())
		w.reportStoreOutageLocked()
	} else if changed && err == nil {
		// Only a success after a failed ping counts as recovery. If the very first ping succeeds, writes may still be
		// failing.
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
