package redrive

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/queue"
)

// An orderingKey identifies dead letters that must be redriven in order: a FIFO group, or a Kafka key within a topic.
type orderingKey struct{ destination, group string }

// errEarlierUnsent is returned for a dead letter that is held back to preserve the order of its group.
var errEarlierUnsent = errors.New("the message would overtake an earlier one in its group that was not sent")

// IsPerMessageError reports whether an error from [Batch.RedriveAction] is specific to that dead letter, so
// that the redrive can continue. Other errors, such as an outage or a missing permission, would affect the rest too.
func IsPerMessageError(err error) bool {
	return errors.Is(err, dlqmeta.ErrRedriveRejected) || errors.Is(err, errEarlierUnsent)
}

// Options adjusts a redrive, mainly to include dead letters that would otherwise stay where they are.
type Options struct {
	IncludeInvalid bool // also redrive [Invalid] dead letters, once the worker has been fixed
	Named          bool // the operator chose each dead letter individually; see [DeadLetter].MustBeNamed

	SafeGroups []string // consumer groups that the operator says skip duplicates; see [DeadLetter].SharedBy

	// Check, if set, is called before each dead letter's audit entry is written, possibly concurrently. An error keeps
	// the dead letter from being sent, and also the rest of its group unless the error wraps [dedupe.ErrNotAllowed].
	Check func(context.Context, DeadLetter) error
}

// ShouldRedrive reports whether the dead letter should be sent back, which is the case if the worker is expected to run
// it or skip it as a duplicate. A Invalid dead letter is sent only on request, because the worker may reject it
// again or may run a lookup, which is safe only against the same provider.
func (l DeadLetter) ShouldRedrive(opts Options) bool {
	if l.MustBeNamed && !opts.Named || len(l.UnconfirmedGroups(opts)) > 0 {
		return false
	}
	return l.Outcome == Runs || l.Outcome == Duplicate ||
		l.Outcome == Invalid && opts.IncludeInvalid
}

// RedriveAction returns the action that stores an audit entry, rereads the record, and sends a dead letter back to its
// queue. The message is never lost on error. Even a dead letter whose operation appears completed is sent rather than
// deleted: only the worker knows how to derive the message's key, so the preview may have read the wrong record.
//
// The error wraps [dedupe.ErrNotAllowed] if the dead letter must not be redriven, [queue.ErrNotHeld] if the batch no
// longer holds it, or [store.ErrConflict] if the record has changed since the poll and now allows a second side effect.
// After any error, later dead letters with the same FIFO group or Kafka key are held back too. See
// [IsPerMessageError].
func (b *Batch) RedriveAction(by triage.Actor, opts Options) Action {
	actorFor := func(l DeadLetter) triage.Actor {
		actor := triage.Actor{Name: by.Name, Reason: cmp.Or(l.AuditReason, by.Reason)}
		// The entry has no key hash to identify such a message. It must not reveal a key.
		if l.Record.Key.ID == "" || l.LacksOperationName() && l.Record.Key.ID != l.Message.ID {
			return withMessageID(actor, l)
		}
		return actor
	}
	return Action{
		admit: func(l DeadLetter) error {
			if !l.ShouldRedrive(opts) {
				return fmt.Errorf("%w: %s", dedupe.ErrNotAllowed, l.Explanation)
			}
			return b.checkGroupOrder(l)
		},
		prepare: func(ctx context.Context, l DeadLetter) error {
			if opts.Check != nil {
				if err := opts.Check(ctx, l); err != nil {
					return err
				}
			}
			return b.auditAndRecheck(ctx, l, actorFor(l))
		},
		perform:         b.send,
		performTogether: b.sendTogether,
		auditFailure: func(ctx context.Context, l DeadLetter, err error) {
			b.client.Triage.WriteFailureAuditEntry(ctx, actorFor(l), triage.ActionRedrive, l.Record, err)
		},
	}
}

func (l DeadLetter) orderingKey() orderingKey {
	return orderingKey{l.Destination, cmp.Or(l.Message.Group, string(l.Message.RecordKey))}
}

// checkGroupOrder returns errEarlierUnsent if l has to wait for an earlier dead letter whose redrive failed.
func (b *Batch) checkGroupOrder(l DeadLetter) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if first, ok := b.unsent[l.orderingKey()]; ok && first != l.Message.ID {
		return errEarlierUnsent
	}
	return nil
}

// recordResult marks l as settled if err is nil, and otherwise holds back the rest of its group.
func (b *Batch) recordResult(l DeadLetter, err error) {
	if errors.Is(err, dedupe.ErrNotAllowed) { // The operator saw in the preview that this dead letter would stay.
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	key := l.orderingKey()
	switch _, held := b.unsent[key]; {
	case err == nil:
		b.settled[l.Message] = true
		delete(b.unsent, key)
	case !held && key.group != "":
		b.unsent[key] = l.Message.ID
	}
}

func (b *Batch) auditAndRecheck(ctx context.Context, l DeadLetter, by triage.Actor) error {
	b.extendVisibilityIfDue(ctx)
	if err := b.client.Triage.WriteIntentAuditEntry(ctx, by, string(triage.ActionRedrive), l.Record); err != nil {
		return err
	}
	err := b.recheckRecord(ctx, l)
	if err != nil {
		b.client.Triage.WriteFailureAuditEntry(ctx, by, triage.ActionRedrive, l.Record, err)
	}
	return err
}

func (b *Batch) send(ctx context.Context, l DeadLetter) error {
	if err := b.checkGroupOrder(l); err != nil { // An earlier dead letter may have failed since l was admitted.
		return err
	}
	return b.redriver.Send(ctx, l.copyForRedrive())
}

// sendTogether sends the dead letters in few requests if the source can do that, as package kafkaadmin's can.
func (b *Batch) sendTogether(ctx context.Context, deadLetters []DeadLetter) (sent []bool, _ error) {
	source, ok := b.redriver.DeadLetters.(interface {
		SendTogether(ctx context.Context, messages []*queue.Message) (sent []bool, err error)
	})
	if !ok || len(deadLetters) < 2 {
		return nil, nil
	}
	copies := make([]*queue.Message, len(deadLetters))
	for i, l := range deadLetters {
		copies[i] = l.copyForRedrive()
	}
	return source.SendTogether(ctx, copies)
}

// recheckRecord returns an error if the redrive could now pay twice, unless the operator was warned about that for the
// current revision of the record. Other changes since the preview are expected and allowed: if two dead letters share a
// key, redriving the first changes the record of the second. The check is skipped if the dead letter's key or operation
// is not known.
func (b *Batch) recheckRecord(ctx context.Context, l DeadLetter) error {
	if l.Record.Key.ID == "" || l.LacksOperationName() {
		return nil
	}
	rec, err := b.client.engine().Load(ctx, l.Record.Key)
	warned := l.CanPayAgain && rec.Revision == l.Record.Revision
	if err == nil && !warned && triage.RedriveCanPayAgain(rec, b.client.engine().LaterNow()) {
		err = triage.ErrRecordChanged
	}
	return err
}
