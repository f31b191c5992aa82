package queue

import (
	"errors"
	"fmt"
	"time"
)

// A settlement is the end of a delivery: first as decided, then as it turned out.
type settlement struct {
	Disposal

	moved bool
	err   error
}

// settle carries out a decision, tells the job how it turned out, and frees the message's room.
func (d *Delivery) settle(decided settlement) settlement {
	s := d.tellSource(decided.Disposal)
	if s.Disposition == DeadLettered && s.err != nil {
		s = d.deadLetterFailed(s)
	}
	d.heartbeat.stop()
	ctx := d.withValues(d.w.settleTimeout.context())
	if s.err != nil {
		d.w.progress.update(func(h *Health) { h.SettleFailures++ })
		d.w.log.WarnContext(ctx, "a message could not be "+decided.Disposition.String()+"; it will come back",
			"message_id", d.Message.ID, "key_hash", d.job.KeyHash(), "err", s.err)
	}
	d.job.Settled(ctx, s.Disposal, errors.Join(decided.err, s.err))
	d.w.progress.settled(s.Disposition)
	d.w.giveRoom(1)
	return s
}

func (d *Delivery) tellSource(how Disposal) settlement {
	if how.Disposition < Acked || how.Disposition > Abandoned { // A job that decides nothing must not lose the message.
		how.Disposition = Abandoned
	}
	if how.Disposition == Nacked || how.Disposition == Abandoned {
		d.heartbeat.stop() // A late extension would hide the message again.
	}
	if how.Disposition == Nacked || how.Disposition == DeadLettered {
		how = d.job.Explain(how)
	}
	moved, err := d.w.source.settle(d.withValues(d.w.settleTimeout.context()), d.Message, how)
	return settlement{Disposal: how, moved: moved, err: err}
}

// deadLetterFailed keeps a message that the dead-letter queue did not take.
func (d *Delivery) deadLetterFailed(letter settlement) settlement {
	err := fmt.Errorf("%s: %w", letter.Reason, letter.err)
	if errors.Is(err, ErrNotHeld) { // Another worker has the message now.
		return settlement{Disposal: Disposal{Disposition: Abandoned}, err: err}
	}
	nack := d.Retry()
	nack.Attempts = letter.Attempts
	if errors.Is(err, ErrNoDeadLetter) || errors.Is(err, ErrCopied) || errors.Is(err, ErrSetup) {
		nack.Delay = 5 * time.Minute // A quick retry would not help.
	}
	s := d.tellSource(nack)
	s.err = errors.Join(err, s.err)
	return s
}

// Retry returns a nack whose delay grows with the number of deliveries: see [Config].Backoff.
func (d *Delivery) Retry() Disposal { return Nack(d.w.cfg.Backoff(max(d.Message.Receives, 1))) }
