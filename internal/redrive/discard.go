package redrive

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
)

// A discard is the only action that destroys a message, so it needs evidence that the message is no longer needed: the
// record of that very request must show that its work has ended. An operator can force a discard if there is no such
// record, or if the work is a repeatable job that has stopped retrying. Nothing can force it if the record under the
// message's key shows any other unfinished work, or if the dead letter could come back and run.

// ActionDiscard removes a dead letter without sending it. Like [ActionRedrive], it does not change a record.
const ActionDiscard triage.Action = "discard"

// A DiscardPlan says whether a dead letter may be discarded.
type DiscardPlan struct {
	Blocked     bool   // the work is unfinished or in doubt, or the dead letter belongs to another queue
	NeedsForce  bool   // the dead letter may be the only copy of a request that has not run
	Explanation string // the reason for the plan and what the operator should do
}

// Allows reports whether the dead letter may be discarded. force is the operator's consent to delete what may be the
// only copy of a request.
func (p DiscardPlan) Allows(force bool) bool { return !p.Blocked && (!p.NeedsForce || force) }

// PlanDiscard decides whether a dead letter from [Client.ReceiveDeadLetters] may be discarded. It performs no I/O.
func (l DeadLetter) PlanDiscard() DiscardPlan {
	if why := l.explainBlockedDiscard(); why != "" {
		return DiscardPlan{Blocked: true, Explanation: why}
	}
	plan := DiscardPlan{Explanation: describeEnding(&l.Record)}
	if why := l.explainMissingEvidence(); why != "" {
		plan = DiscardPlan{NeedsForce: true, Explanation: why}
	}
	if l.notificationFailed() {
		plan.Explanation += notificationWarning
	}
	return plan
}

func describeEnding(rec *store.Record) string {
	switch rec.State { //nolint:exhaustive // The text is used only for the final states.
	case store.StateFailed:
		return "it failed (" + rec.Reason + "); " +
			"keep it if you may allow a retry, or the producer would have to resend it"
	case store.StateTerminated:
		return "it is terminated (" + dlqmeta.TerminationReason(rec) + ")"
	}
	return "its work has ended"
}

// explainBlockedDiscard returns why the dead letter must stay, or "". It does not ask whose record it is, because a
// worker with a wrong setting can reject the only message of an unfinished operation as malformed or as key reuse.
func (l DeadLetter) explainBlockedDiscard() string {
	switch rec := &l.Record; {
	case l.Destination == "":
		return "it may have come from another queue or topic: run dead-letters to see which, and discard it there"
	case l.RecordUnreadable:
		return l.Explanation
	case rec.State == store.StateAbsent && l.shouldHaveRecord():
		return "its worker had a record that this store lacks: check --table or --postgres, and see " +
			"docs/restore.md if it was lost; only if it ended and then expired, first run terminate --queued"
	case l.LacksOperationName() && l.Message.DeadLetterReason == "":
		return "its record was not checked, because its operation is unknown: add --default-operation"
	case l.NoEffect && !isInvalidMessageReason(l.Message.DeadLetterReason): // It ran out of deliveries unclaimed.
		return "it has never run: redrive it, or first run terminate --queued"
	case rec.HasUnsentMessages():
		return "its outbox messages have not been sent: claimonce inspect shows how to send them"
	case rules.IsTerminatedEarly(rec):
		return "it is terminated but may still pay: first record the outcome (claimonce inspect shows how)"
	case rec.State != store.StateAbsent && !rec.Terminal() && !isAbandonableJob(*rec):
		return "the work under its key has not ended: first finish, resolve or terminate it (see claimonce inspect)"
	case l.TenantGuessed:
		return "it may be another tenant's message with the same key: read its body in a console without --tenant, " +
			"and only if nobody needs it, discard it by --message-id and without --tenant"
	case l.couldRunAfterDiscard() && rec.Key.ID == "":
		return kafkaForgetsDiscards + "first run terminate --queued for the key in its body, " +
			"then redrive it and discard the new dead letter"
	case l.couldRunAfterDiscard() && rec.State == store.StateAbsent:
		return kafkaForgetsDiscards + "first run terminate --queued"
	case l.couldRunAfterDiscard():
		return kafkaForgetsDiscards + "first terminate it, then discard it by its key"
	}
	return ""
}

const kafkaForgetsDiscards = "Kafka forgets a discard after an idle week, and a redrive would then run it: "

// couldRunAfterDiscard reports whether a redrive of the whole topic would run the dead letter if it reappeared. Kafka
// records a discard only in the redrive group's offsets, which it deletes after offsets.retention.minutes.
// https://kafka.apache.org/documentation/#brokerconfigs_offsets.retention.minutes
func (l DeadLetter) couldRunAfterDiscard() bool {
	return l.Message.Topic != "" && l.Outcome == Runs && !l.MustBeNamed
}

// isAbandonableJob reports whether rec is a failed job that leaves nothing in doubt. Nobody waits for such a record,
// and it expires by itself. A job that has ever reported an unknown outcome needs attention instead.
func isAbandonableJob(rec store.Record) bool {
	return rules.IsFailedJob(&rec) && rec.Attention.Reasons == 0
}

// shouldHaveRecord reports whether the worker saw a record that is unlikely to have expired, because its outcome was
// unknown or its message is within the window. If that record is absent, this is probably not the worker's store.
func (l DeadLetter) shouldHaveRecord() bool {
	meta, _ := deadletter.Read(l.Message)
	wasUnknown := strings.Contains(meta.History, `"state":"unknown"`)
	return wasUnknown || l.locator.OwnerHash != "" && l.previewedAt.Before(l.locator.RunDeadline)
}

// explainMissingEvidence returns why the record does not show that this request has ended, or "" if it does.
func (l DeadLetter) explainMissingEvidence() string {
	switch rec := l.Record; {
	case rec.State == store.StateAbsent && l.WasMovedBySQS():
		return "no record was found, but a payment in doubt may be stored under another tenant or key: " +
			"if you use tenants, inspect its key with --tenant, and check with the provider before you force it"
	case rec.State == store.StateAbsent:
		return "no record was found, so its work may still be owed"
	case rec.Role != store.RolePerform:
		return "the record under its key belongs to SendTx or an HTTP route"
	case l.Message.DeadLetterReason == deadletter.KeyReuse:
		return "the record under its key belongs to a request with a different body"
	case rules.IsFailedJob(&rec):
		return "the job has stopped retrying, but a redrive could still run it; last error: " + rec.Reason
	case !l.wasComparedWithRecord():
		return "no worker is known to have compared its body with the record, which may be another request's"
	case l.predatesRecord():
		return "the record under its key is newer than the dead letter, and may be a later request's"
	}
	return ""
}

// predatesRecord reports whether the record was created after the dead letter, which means that the dead letter's own
// record has expired or was lost.
func (l DeadLetter) predatesRecord() bool {
	const clockSkew = time.Minute // between a worker and the broker
	return l.Record.CreatedAt.After(l.Message.EnqueuedAt.Add(clockSkew))
}

// wasComparedWithRecord reports whether the worker that wrote the dead letter had tried to claim its key and found that
// the fingerprints match. The tools cannot compare them, because they lack the worker's settings.
func (l DeadLetter) wasComparedWithRecord() bool {
	switch l.Message.DeadLetterReason {
	case deadletter.Failed, deadletter.GivenUp, deadletter.Terminated, deadletter.Permanent, deadletter.OutcomeUnknown,
		deadletter.OutboxUnsent, deadletter.OutboxLost, deadletter.Exhausted, deadletter.RetentionEnding:
		// Only an attempt count proves that the record had a fingerprint and that the worker tried to claim it. An
		// imported key matches any body, and a message can run out of deliveries behind another in a FIFO group.
		meta, _ := deadletter.Read(l.Message)
		return !l.locator.keysGuessed && meta.Attempts > 0
	}
	return false
}

// SavedCopy returns one line of JSON, without its newline, from which the dead letter can be sent again.
//
// On SQS, the field "message" is exactly what a redrive would send. It therefore keeps the message's age and earlier
// ids, without which the worker could run a request whose record has expired or is stored under an old message id.
func (l DeadLetter) SavedCopy() ([]byte, error) {
	m, key := l.Message, l.Record.Key
	var message any = map[string]any{"Key": m.RecordKey, "Value": m.Body, "Headers": m.Attributes}
	if receipt, ok := m.Receipt.(interface{ RedriveJSON(string) (string, error) }); ok {
		text, err := receipt.RedriveJSON(l.copyForRedrive().Identity)
		if err != nil {
			return nil, err
		}
		message = json.RawMessage(text)
	}
	meta, _ := deadletter.Read(m)
	return json.Marshal(map[string]any{
		"message_id": m.ID, "tenant": key.Tenant, "operation": key.Operation, "key": key.ID, "sent_at": m.SentAt,
		"dead_letter_reason": m.DeadLetterReason, "detail": meta.Detail, "message": message,
	})
}

// DiscardAction returns the action that calls save, stores an audit entry, rereads the record, and removes the dead
// letter. Its error wraps [dedupe.ErrNotAllowed] if the dead letter must not be discarded, [queue.ErrNotHeld] if the
// batch no longer holds it, or [store.ErrConflict] if the record has changed in any way since the poll.
func (b *Batch) DiscardAction(by triage.Actor, force bool, save func(DeadLetter) error) Action {
	return Action{
		admit: func(l DeadLetter) error {
			if plan := l.PlanDiscard(); !plan.Allows(force) {
				return fmt.Errorf("%w: %s", dedupe.ErrNotAllowed, plan.Explanation)
			}
			return save(l)
		},
		prepare: func(ctx context.Context, l DeadLetter) error { return b.prepareDiscard(ctx, l, by) },
		perform: func(ctx context.Context, l DeadLetter) error {
			_, err := b.redriver.DeadLetters.Settle(ctx, l.Message, queue.Settlement{Disposition: queue.Acked})
			return err
		},
		performTogether: func(context.Context, []DeadLetter) ([]bool, error) { return nil, nil },
		auditFailure: func(ctx context.Context, l DeadLetter, err error) {
			b.client.Triage.WriteFailureAuditEntry(ctx, withMessageID(by, l), ActionDiscard, l.Record, err)
		},
	}
}

func (b *Batch) prepareDiscard(ctx context.Context, l DeadLetter, by triage.Actor) error {
	b.extendVisibilityIfDue(ctx)
	if b.hasHoldExpired() { // SQS can accept a stale receipt and delete nothing.
		return queue.ErrNotHeld
	}
	by = withMessageID(by, l)
	if err := b.client.Triage.WriteIntentAuditEntry(ctx, by, string(ActionDiscard), l.Record); err != nil {
		return err
	}
	rec, err := l.locator.load(ctx, b.client.Triage.Dedupe)
	if err == nil && rec.Revision != l.Record.Revision {
		err = triage.ErrRecordChanged
	}
	if err != nil {
		b.client.Triage.WriteFailureAuditEntry(ctx, by, ActionDiscard, l.Record, err)
	}
	return err
}

// withMessageID adds the dead letter's id to the reason, because it may have no key, or share one.
func withMessageID(by triage.Actor, l DeadLetter) triage.Actor {
	by.Reason = strings.TrimSpace(by.Reason + " (message " + l.Message.ID + ")")
	return by
}
