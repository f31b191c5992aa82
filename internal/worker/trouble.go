package worker

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/claimonce/claimonce/internal/flow"
	"github.com/claimonce/claimonce/internal/guard"
	"github.com/claimonce/claimonce/internal/retry"
	"github.com/claimonce/claimonce/queue"
)

// troubles say what the provider and the store refuse. They serve logs and [Health], and the scheduler ignores them.
type troubles struct {
	store, provider trouble
	// refusedSince has the classes that the provider has refused since their last success. The worker holds a message
	// of each. The provider's trouble lasts while there is one.
	refusedSince map[flow.Class]time.Time
	pinging      bool
}

// A trouble is a run of refusals.
type trouble struct {
	err       error // the latest refusal, or nil if there is no trouble
	since     time.Time
	announced bool
}

// announceAfter keeps a short hiccup out of the log.
const announceAfter = 10 * time.Second

func (t *trouble) note(err error, now time.Time) {
	if t.err == nil {
		t.since = now
	}
	t.err = err
}

// noteTryLocked follows the end of each run.
func (w *Worker) noteTryLocked(d *Delivery, verdict flow.Verdict, now time.Time) {
	switch {
	case verdict == flow.Succeeded:
		w.health.FailingSince = time.Time{}
		w.classIsBackLocked(d.Class)
	case verdict == flow.Refused && d.try.byStore:
		w.failedLocked(now)
		w.storeRefusedLocked(d, now)
	case verdict == flow.Refused:
		w.failedLocked(now)
		w.providerRefusedLocked(d, now)
	case d.try.refusal != nil, d.Started() && d.end.Disposition != queue.Acked:
		w.failedLocked(now)
	}
}

func (w *Worker) providerRefusedLocked(d *Delivery, now time.Time) {
	since, known := w.refusedSince[d.Class]
	if !known {
		since = now
		w.refusedSince[d.Class] = now
	}
	w.provider.note(d.try.refusal, now)
	if now.Sub(since) >= announceAfter && !w.provider.announced {
		w.provider.announced = true
		// A handler's error may quote the payload, so it is left out.
		w.logLater(slog.LevelError, "the provider is unavailable: messages wait until a probe succeeds",
			"key_hash", d.job.KeyHash())
	}
}

// classIsBackLocked is for a class that has succeeded, or has no message left.
func (w *Worker) classIsBackLocked(c flow.Class) {
	if w.provider.err == nil {
		return
	}
	delete(w.refusedSince, c)
	if len(w.refusedSince) == 0 {
		w.endTroubleLocked(&w.provider, "no longer waiting for the provider")
	}
}

func (w *Worker) storeRefusedLocked(d *Delivery, now time.Time) {
	w.store.note(d.try.refusal, now)
	if now.Sub(w.store.since) >= announceAfter {
		w.announceStoreLocked("key_hash", d.job.KeyHash())
	}
	if !w.pinging {
		w.pinging = true
		w.Go(w.pingUntilUp)
	}
}

func (w *Worker) announceStoreLocked(args ...any) {
	if !w.store.announced {
		w.store.announced = true
		w.logLater(slog.LevelError, "the store cannot be reached: messages wait until it answers",
			append(args, "err", w.store.err)...)
	}
}

func (w *Worker) storeIsBackLocked() {
	if w.circuit.reasons&storeDown == 0 { // Only the ping ends what it has begun.
		w.endTroubleLocked(&w.store, "the store answers again")
	}
}

func (w *Worker) endTroubleLocked(t *trouble, text string) {
	if t.announced {
		w.logLater(slog.LevelInfo, text, "after", time.Since(t.since).Round(time.Second))
	}
	*t = trouble{}
}

// pingUntilUp stops the worker while a ping fails. Unlike a provider, the store can be asked without a message.
func (w *Worker) pingUntilUp(stop context.Context) {
	backoff := retry.Backoff{Base: 100 * time.Millisecond, Top: 15 * time.Second}
	for w.pingFails(stop) && retry.Sleep(stop, backoff.Next()) {
		continue
	}
}

// pingFails pings once, and opens or closes the circuit.
func (w *Worker) pingFails(stop context.Context) bool {
	err := w.ping(stop)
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
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	if fault := guard.Call(func() { err = w.processor.Ping(ctx) }); fault != nil {
		return fmt.Errorf("the store %w", fault)
	}
	return err
}
