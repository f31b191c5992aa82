package consumer

import (
	"context"
	"errors"
	"time"

	"github.com/claimonce/claimonce/consumer/internal/worker"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/std/backoff"
	"github.com/claimonce/claimonce/internal/std/detachedctx"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

const (
	sendTimeout   = 30 * time.Second
	unsentWarning = "the operation completed, but its outbox messages could not be sent"
)

// sendOutbox sends the outbox messages of a completed operation, even during shutdown, and returns an ack if it
// succeeds. If it fails, the next delivery finds the completed record and sends the messages without running the
// handler again.
func (t *deliveryTask) sendOutbox(rec *store.Record) queue.Settlement {
	ctx, cancel := context.WithTimeout(t.OutboxSendContext(), sendTimeout)
	defer cancel()
	e := &t.Event
	t.StartCall(ctx)
	defer t.EndCall()
	// If an earlier delivery ran the handler (Skipped), send the messages one at a time to find out which ones fail.
	_, err := t.route.engine.SendOutbox(ctx, *rec, e.Skipped)
	if err == nil {
		e.OutboxSent = rec.Outbox.Count
		return queue.Settlement{Disposition: queue.Acked}
	}
	e.OutboxFailed = true
	e.Err = errors.Join(e.Err, err)

	f := t.factsOf(engine.MessageCompleted, rec)
	f.ownershipLost = t.OwnershipLostErr() != nil
	f.outboxUnsent = true
	f.outboxLost = errors.Is(err, dedupe.ErrNoResult)
	f.waited = t.route.engine.Now().Sub(rec.EndedAt)
	settlement := t.decide(f)
	settlement.Attempts = rec.Retry.Attempt
	t.route.log.WarnContext(ctx, unsentWarning,
		t.KeyAttr(), "messages", rec.Outbox.Count, "skipped", e.Skipped, retryAttr(settlement), "err", err)
	return settlement
}

// sendOutboxAfterShutdown sends the outbox messages of a handler that succeeded after the worker stopped waiting for
// it. This may be the last chance to send them: the task never reaches sendOutbox, and there will be no redelivery if
// another worker has dead-lettered the message in the meantime.
func (t *deliveryTask) sendOutboxAfterShutdown(s worker.HandlerStopSignals, r *engine.RunResult) {
	select {
	case <-s.Abandon: // The worker has stopped waiting. Otherwise, leave the messages to sendOutbox.
	default:
		return
	}
	if r.Err != nil || t.route.cfg.Dedupe.Sender == nil { // If r.Err is set, the outcome may not have been recorded.
		return
	}
	ctx, cancel := detachedctx.WithTimeout(s.Context, sendTimeout)
	defer cancel()
	delays := backoff.Exponential{Base: 200 * time.Millisecond, Max: 5 * time.Second}
	_, err := t.route.engine.SendOutbox(ctx, r.Record, false)
	for err != nil && backoff.Sleep(ctx, delays.Next()) {
		_, err = t.route.engine.SendOutbox(ctx, r.Record, true) // Send one at a time to isolate the failures.
	}
	if err != nil {
		t.route.log.WarnContext(ctx, unsentWarning,
			t.KeyAttr(), "messages", r.Record.Outbox.Count, "err", err)
	}
}
