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
	store   trouble
	pinging bool
	// operations has an entry for each operation that has had any trouble. Only routes name operations, so it is small.
	operations map[string]*operationTroubles
}

// operationTroubles are kept apart, so that the successes of one operation don't hide the failures of another.
type operationTroubles struct {
	provider trouble
	// refusedSince has the tenants that the provider has refused since their last success. The worker holds a message
	// of each. The provider's trouble lasts while there is one.
	refusedSince map[string]time.Time

	failingSince time.Time // the first failure since the last success
	failedAt     time.Time // the latest failure

	extendFailures, settleFailures int64
}

func (w *Worker) troublesOfLocked(d *Delivery) *operationTroubles {
	t := w.operations[d.Class.Operation]
	if t == nil {
		t = &operationTroubles{refusedSince: map[string]time.Time{}}
		w.operations[d.Class.Operation] = t
	}
	return t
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
		if t := w.operations[d.Class.Operation]; t != nil {
			t.failingSince = time.Time{}
			w.classIsBackLocked(t, d.Class)
		}
	case verdict == flow.Refused && d.try.byStore:
		w.failedLocked(d, now)
		w.storeRefusedLocked(d, now)
	case verdict == flow.Refused:
		w.failedLocked(d, now)
		w.providerRefusedLocked(d, now)
	case d.try.refusal != nil, d.Started() && d.end.Disposition != queue.Acked:
		w.failedLocked(d, now)
	}
}

// forgetFailuresAfter is a quiet time after which another worker has probably finished the messages that failed here.
const forgetFailuresAfter = 15 * time.Minute

func (w *Worker) failedLocked(d *Delivery, now time.Time) {
	t := w.troublesOfLocked(d)
	if t.failingSince.IsZero() || !w.failingLocked(t, now) {
		t.failingSince = now
	}
	t.failedAt = now
}

// failingLocked reports whether an operation's failures still count. The time of an outage is not quiet time.
func (w *Worker) failingLocked(t *operationTroubles, now time.Time) bool {
	quietUntil := now
	if w.store.err != nil {
		quietUntil = w.store.since
	}
	return t.provider.err != nil || quietUntil.Sub(t.failedAt) < forgetFailuresAfter
}

func (w *Worker) providerRefusedLocked(d *Delivery, now time.Time) {
	t := w.troublesOfLocked(d)
	since, known := t.refusedSince[d.Class.Tenant]
	if !known {
		since = now
		t.refusedSince[d.Class.Tenant] = now
	}
	t.provider.note(d.try.refusal, now)
	if now.Sub(since) >= announceAfter && !t.provider.announced {
		t.provider.announced = true
		// A handler's error may quote the payload, so it is left out.
		w.logLater(slog.LevelError, "the provider is unavailable: messages wait until a probe succeeds",
			append(w.routeOf(d.Class), "key_hash", d.job.KeyHash())...)
	}
}

// routeOf names a class's operation in a log line. With only one operation, the logger names it already.
func (w *Worker) routeOf(c flow.Class) []any {
	if !w.cfg.SeveralOperations {
		return nil
	}
	return []any{"route", c.Operation}
}

// noteReleaseLocked ends the troubles that have no message left, because nothing could show that they are over.
func (w *Worker) noteReleaseLocked(d *Delivery) {
	if t := w.operations[d.Class.Operation]; t != nil && t.provider.err != nil && !w.flow.Holds(d.Class) {
		w.classIsBackLocked(t, d.Class)
	}
	if len(w.held) == 0 {
		w.storeIsBackLocked()
	}
}

// classIsBackLocked is for a class that has succeeded, or has no message left. t belongs to its operation.
func (w *Worker) classIsBackLocked(t *operationTroubles, c flow.Class) {
	if t.provider.err == nil {
		return
	}
	delete(t.refusedSince, c.Tenant)
	if len(t.refusedSince) == 0 {
		w.endTroubleLocked(&t.provider, "no longer waiting for the provider", w.routeOf(c)...)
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

func (w *Worker) endTroubleLocked(t *trouble, text string, args ...any) {
	if t.announced {
		w.logLater(slog.LevelInfo, text, append(args, "after", time.Since(t.since).Round(time.Second))...)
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
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	if fault := guard.Call(func() { err = w.processor.Ping(ctx) }); fault != nil {
		return fmt.Errorf("the store %w", fault)
	}
	return err
}

// A reason keeps the worker from receiving and starting messages.
type reason uint8

const (
	storeDown reason = 1 << iota
	paused
	stopping
	tooManyHung

	// handBack are the reasons that concern only this worker, so waiting messages go to other workers.
	// In an outage they stay hidden instead. Nacks would use up their deliveries and lead to dead letters.
	handBack = paused | stopping | tooManyHung
)

// circuit holds a set of reasons, so that a store that recovers does not end a pause.
type circuit struct {
	reasons   reason
	clearedAt time.Time       // when a reason last went away
	receiving context.Context //nolint:containedctx // All receives share it until a reason ends it.
	interrupt context.CancelFunc
}

// blockLocked adds or removes a reason, and reports whether that changed anything.
func (w *Worker) blockLocked(r reason, on bool) (changed bool) {
	c := &w.circuit
	w.roomChanged()
	if on == (c.reasons&r != 0) {
		return false
	}
	c.reasons ^= r
	if !on {
		c.clearedAt = time.Now()
		if w.flow != nil { // Resume may be called before Run.
			w.flow.Resume(c.clearedAt)
		}
	} else if c.interrupt != nil {
		c.interrupt() // A long poll would hide messages that nobody can run.
	}
	w.checkAtLocked(time.Now())
	return true
}

// Pause stops receiving until [Worker.Resume]. Running jobs go on, and messages that have not started are nacked.
// It returns at once, and may be called before Run.
func (w *Worker) Pause() {
	if _, changed := w.setPaused(time.Now()); changed {
		w.log.Info("paused: nothing is received or started until it is resumed")
	}
}

// Resume ends a pause, if there is one.
func (w *Worker) Resume() {
	if since, changed := w.setPaused(time.Time{}); changed {
		w.log.Info("resumed", "after", time.Since(since))
	}
}

func (w *Worker) setPaused(since time.Time) (before time.Time, changed bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if changed = w.blockLocked(paused, !since.IsZero()); changed {
		before, w.health.PausedSince = w.health.PausedSince, since
	}
	return before, changed
}
