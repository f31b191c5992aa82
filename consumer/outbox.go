package consumer

import (
	"context"
	"errors"
	"time"

	"github.com/claimonce/claimonce/consumer/internal/worker"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/stdext/backoff"
	"github.com/claimonce/claimonce/internal/stdext/detachedctx"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

const (
	sendTimeout   = 30 * time.Second
	unsentWarning = "the operation completed, but its outbox messages could not be sent"
)

// sendOutbox sends the messages of a completed operation, even during a stop, and returns the ack if that succeeds.
// Otherwise the next delivery finds the completed record, and sends them without running the handler.
func (t *deliveryTask) sendOutbox(rec *store.Record) queue.Settlement {
	ctx, cancel := context.WithTimeout(t.OutboxSendContext(), sendTimeout)
	defer cancel()
	e := &t.Event
	t.StartCall(ctx)
	defer t.EndCall()
	// Skipped means that an earlier delivery ran the handler. Its messages then go one by one, to learn which fail.
	_, err := t.route.engine.SendOutbox(ctx, *rec, e.Skipped)
	if err == nil {
		e.OutboxSent = rec.Outbox.Count
		return queue.Settlement{Disposition: queue.Acked}
	}
	e.OutboxFailed = true
	e.Err = errors.Join(e.Err, err)

	f := t.factsOf(engine.MessageCompleted, rec)
	f.takenBack = t.OwnershipLostErr() != nil
	f.outboxUnsent = true
	f.outboxLost = errors.Is(err, dedupe.ErrNoResult)
	f.waited = t.route.engine.Now().Sub(rec.EndedAt)
	settlement := t.decide(f)
	settlement.Attempts = rec.Retry.Attempt
	t.route.log.WarnContext(ctx, unsentWarning,
		t.KeyAttr(), "messages", rec.Outbox.Count, "skipped", e.Skipped, retryAttr(settlement), "err", err)
	return settlement
}

// sendOutboxAfterShutdown sends the messages of a handler that succeeded after its worker had stopped waiting for it.
// The task ends here, and no further delivery may come: another worker may have dead-lettered the message meanwhile.
func (t *deliveryTask) sendOutboxAfterShutdown(s worker.HandlerStopSignals, r *engine.RunResult) {
	select {
	case <-s.Abandon: // It is closed once the worker has stopped waiting. Until then, sendOutbox does the sending.
	default:
		return
	}
	if r.Err != nil || t.route.cfg.Dedupe.Sender == nil { // With r.Err, the outcome may not be recorded.
		return
	}
	ctx, cancel := detachedctx.WithTimeout(s.Context, sendTimeout)
	defer cancel()
	delays := backoff.Exponential{Base: 200 * time.Millisecond, Max: 5 * time.Second}
	_, err := t.route.engine.SendOutbox(ctx, r.Record, false)
	for err != nil && backoff.Sleep(ctx, delays.Next()) {
		_, err = t.route.engine.SendOutbox(ctx, r.Record, true) // one by one, to learn which fail
	}
	if err != nil {
		t.route.log.WarnContext(ctx, unsentWarning,
			t.KeyAttr(), "messages", r.Record.Outbox.Count, "err", err)
	}
}
