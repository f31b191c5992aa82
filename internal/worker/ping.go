package worker

import (
	"context"
	"fmt"
	"time"

	"github.com/claimonce/claimonce/internal/guard"
	"github.com/claimonce/claimonce/internal/retry"
)

// pingUntilUp stops the worker while a ping fails. Unlike a provider, the store can be asked without a message.
func (w *Worker) pingUntilUp(stop context.Context) {
	backoff := retry.Backoff{Base: 100 * time.Millisecond, Top: 15 * time.Second}
	for w.pingFails(stop) && retry.Sleep(stop, backoff.Next()) {
		continue
	}
}

// pingFails pings once, and opens or closes the circuit.
func (w *Worker) pingFails(stop context.Context) bool {
	var err error
	w.checking(func() { err = w.ping(stop) })
	down := err != nil && stop.Err() == nil
	w.mu.Lock()
	defer w.mu.Unlock()
	w.pinging = down
	changed := w.blockLocked(storeDown, down)
	if down {
		w.store.note(err, time.Now())
		w.announceStoreLocked()
	} else if changed && err == nil {
		w.storeIsBackLocked()
	}
	return down
}

func (w *Worker) ping(ctx context.Context) (err error) {
	const pingTimeout = 5 * time.Second
	ctx, cancel := context.WithTimeout(ctx, pingTimeout)
	defer cancel()
	if fault := guard.Call(func() { err = w.processor.Ping(ctx) }); fault != nil {
		return fmt.Errorf("the store %w", fault)
	}
	return err
}
