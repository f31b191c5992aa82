// Package sqsmessage decides which messages SQS accepts. It does not depend on the AWS SDK, so that the sender for
// tests can apply the same rules as the real one.
package sqsmessage

import (
	"strings"

	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
	"github.com/claimonce/claimonce/internal/broker/sendbatch"
	"github.com/claimonce/claimonce/internal/std/configcheck"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// These are the limits of one message.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/quotas-messages.html
const (
	MaxAttributes = 10
	MaxBytes      = 1 << 20
)

// outboxReservedAttributes is how many attributes the sender may add to an outbox message that names no operation.
const outboxReservedAttributes = 5

// maxJobAttributes leaves room for a job's key, creation time, operation and tenant, and for the two attributes of a
// W3C trace. It doesn't depend on which of those a job has, so that adding one later cannot make the job invalid. A
// dead letter needs no room of its own, because it packs its metadata together with one of the attributes.
const maxJobAttributes = 4

// senderReservedBytes is the space reserved for the five attributes that the sender adds. It is enough for
// 255-character keys and a 128-byte tenant.
const senderReservedBytes = 2 << 10

// deadLetterReservedBytes is the headroom that a message should leave below the 1 MiB limit, so that the failure reason
// can be added if it is dead-lettered.
const deadLetterReservedBytes = 8 << 10

// IsFIFO reports whether queueURL belongs to a FIFO queue.
func IsFIFO(queueURL string) bool { return strings.HasSuffix(queueURL, ".fifo") }

// Check adds the reasons why a message of batch must not be sent to p.
func Check(p *configcheck.Problems, batch store.OutboxBatch, original *store.OutboxMessage) {
	m := Sanitize(*original)
	p.AddIf(!IsValidText(batch.Key.Tenant), "the tenant has characters that SQS rejects, "+
		"and omitting it would assign the message to another tenant")
	// An outbox message is not refused for its Group, because its handler may have paid already.
	p.AddIf(m.Group != "" && !IsFIFO(m.To) && !sendbatch.IsStored(batch),
		"the job has a Group, but a standard queue keeps no order; use a FIFO queue, or leave Group empty")
	p.AddIf(len(m.Body) == 0, "the body is empty, which SQS rejects")
	p.AddIf(!IsValidText(string(m.Body)),
		"the body has characters that SQS rejects; encode it, for example as base64")
	p.AddIf(!IsValidText(m.Operation), "the operation's name has characters that SQS rejects")
	checkAttributeCount(p, batch, &m)
	size := len(m.Body) + len(m.Operation)
	for name, v := range m.Attributes {
		size += len(name) + len(v) + len("String") // The data type counts too.
		reason := invalidAttributeNameReason(name)
		p.AddIf(reason != "", "the attribute name %q %s", name, reason)
		p.AddIf(sendbatch.IsReserved(batch, name) || dlqmeta.IsReservedAttribute(name),
			"the attribute %s is set by the sender", name)
		p.AddIf(!IsValidText(v), "the attribute %s has characters that SQS rejects", name)
	}
	const limit = MaxBytes - senderReservedBytes - deadLetterReservedBytes
	p.AddIf(size > limit,
		"body and attributes total %d bytes, but the limit is %d: store the data elsewhere and send a reference",
		size, limit)
}

func checkAttributeCount(p *configcheck.Problems, batch store.OutboxBatch, m *store.OutboxMessage) {
	count, limit := len(m.Attributes), maxJobAttributes
	switch {
	case !sendbatch.IsStored(batch):
		for _, name := range [...]string{queue.DefaultTenantAttribute, "traceparent", "tracestate"} {
			if _, ok := m.Attributes[name]; ok {
				count--
			}
		}
	case m.Operation == "":
		limit = MaxAttributes - outboxReservedAttributes
	default:
		limit = MaxAttributes - outboxReservedAttributes - 1
	}
	p.AddIf(count > limit,
		"the message has %d attributes; SQS allows %d and the sender reserves %d: "+
			"remove some, or move those that never differ between duplicates into the body",
		count, MaxAttributes, MaxAttributes-limit)
}
