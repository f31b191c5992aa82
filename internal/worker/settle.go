package worker

import (
	"context"
	"errors"
	"fmt"

	"github.com/claimonce/claimonce/internal/away"
	"github.com/claimonce/claimonce/queue"
)

// A settlement is the end of a delivery: first as decided, then as it turned out.
type settlement struct {
	queue.Disposal

	moved bool  // The source has moved a nacked message to a retry topic, so its group need not wait for it.
	err   error // why the delivery was lost, or why the source could not settle it
}

// settle carries out d.end, and tells the job how it turned out.
func (d *Delivery) settle() {
	s := &d.end
	if lost := d.Lost(); d.skipped && lost != nil {
		// A lane makes one call at a time. If useless nacks are slow, the group's next batch lapses behind them.
		s.Disposition = queue.Abandoned
		s.err = lost
	}
	wanted, cause := s.Disposition, s.err
	ctx := d.tellSource()
	if s.Disposition == queue.DeadLettered && s.err != nil {
		d.deadLetterFailed()
	}
	if s.err != nil {
		d.w.log.WarnContext(ctx, "a message could not be "+wanted.String()+"; it will come back",
			"message_id", d.Message.ID, d.job.KeyAttr(), "err", s.err)
	}
	d.job.Settled(ctx, s.Disposal, errors.Join(cause, s.err))
}

// tellSource is the only caller of the source's Settle. It returns the context that it used.
func (d *Delivery) tellSource() context.Context {
	s := &d.end
	// A job that decides nothing must not lose the message.
	if s.Disposition < queue.Acked || s.Disposition > queue.Abandoned {
		s.Disposition = queue.Abandoned
	}
	// A late extension would hide the message again.
	if s.Disposition == queue.Nacked || s.Disposition == queue.Abandoned {
		var extending <-chan struct{}
		d.w.locked(func() { extending = d.stopExtendingLocked() })
		if extending != nil {
			<-extending
		}
	}
	if s.Disposition == queue.Nacked || s.Disposition == queue.DeadLettered {
		s.Disposal = d.job.Explain(s.Disposal)
	}
	ctx := d.withValues(d.w.settleTimeout.context())
	how := s.Disposal
	how.LingerUntil = d.lingerUntil
	s.moved, s.err = d.w.source.settle(ctx, d.Message, how)
	return ctx
}

// deadLetterFailed keeps a message that the dead-letter queue did not take.
func (d *Delivery) deadLetterFailed() {
	s := &d.end
	err := fmt.Errorf("%s: %w", s.Reason, s.err)
	// Another worker has the message now.
	if errors.Is(err, queue.ErrNotHeld) {
		s.Disposal = queue.Disposal{Disposition: queue.Abandoned}
		s.err = err
		return
	}
	s.Disposal = queue.Disposal{
		Disposition: queue.Nacked, Delay: d.w.cfg.Backoff.AfterFailure(max(d.Message.Receives, 1)),
		Attempts: s.Attempts,
	}
	if errors.Is(err, queue.ErrNoDeadLetter) || errors.Is(err, queue.ErrCopied) || errors.Is(err, queue.ErrSetup) {
		s.Delay = away.AfterRejectedLetter
	}
	d.tellSource()
	s.err = errors.Join(err, s.err)
}
