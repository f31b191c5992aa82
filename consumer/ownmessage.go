package consumer

import (
	"bytes"
	"cmp"
	"path"
	"slices"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/broker/attrtext"
	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
	"github.com/claimonce/claimonce/internal/broker/reconcilegroup"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
)

// deadLetterOwnMessage returns the settlement for a message that would be skipped because of the record that sent it.
func (t *deliveryTask) deadLetterOwnMessage() queue.Settlement {
	t.Event.Outcome = outcome.KeyReuse // as for a record of SendTx or an HTTP route
	t.Event.Skipped = false
	return deadLetterSettlement(deadletter.OperationNameShared, "the operation under this key sent this message; "+
		dlqmeta.RedriveAdvice(deadletter.OperationNameShared))
}

// wasSentBy reports whether the message is one of rec's own outbox messages, as when an API calls dedupe.Do with the
// worker's operation name. In that case rec may show only that the work was requested, so it must not be skipped.
func (t *deliveryTask) wasSentBy(rec *store.Record) bool {
	m := t.Message
	attribute := func(name string) string {
		value, _, _ := m.Attribute(name)
		return value
	}
	if rec.Result == nil || len(rec.Result.OutboxMessages) == 0 || attribute(attrtext.SenderKey) != rec.Key.ID {
		return false
	}
	queueName, _ := reconcilegroup.SQSQueueName(t.route.cfg.Source.Describe().Name)
	return slices.ContainsFunc(rec.Result.OutboxMessages, func(sent store.OutboxMessage) bool {
		bodyUnreadable := sent.Encoding != "" || rec.Result.Replay != store.ReplayStored // encoded or erased
		return path.Base(sent.To) == cmp.Or(m.Topic, queueName) &&
			sent.Key == attribute(queue.DefaultKeyAttribute) &&
			sent.Operation == attribute(queue.DefaultOperationAttribute) &&
			(bodyUnreadable || bytes.Equal(sent.Body, m.Body)) &&
			hasAttributes(m, sent.Attributes)
	})
}

// hasAttributes tells a message that a handler forwarded to its own queue from a duplicate of that handler's input,
// which may differ only in a routing attribute. It ignores additional attributes, because senders add their own.
func hasAttributes(m *queue.Message, attributes map[string]string) bool {
	for name, want := range attributes {
		if got, _, err := m.Attribute(name); err == nil && got != want {
			return false
		}
	}
	return true
}
