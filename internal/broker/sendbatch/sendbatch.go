// Package sendbatch holds what the SQS and Kafka senders share: the attributes of a message, the validation of a batch,
// and how it is divided into requests.
package sendbatch

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/claimonce/claimonce/internal/broker/attrtext"
	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
	"github.com/claimonce/claimonce/internal/std/configcheck"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

const attributeReplayed = "Idempotent-Replayed"

// IsStored reports whether batch comes from the outbox. Otherwise a producer is sending it directly.
func IsStored(batch store.OutboxBatch) bool { return batch.Key.Operation != "" }

// KeyOf returns the key that m's worker will claim, as far as the sender knows it.
func KeyOf(batch store.OutboxBatch, m *store.OutboxMessage) store.Key {
	key := store.Key{Tenant: batch.Key.Tenant, Operation: m.Operation, ID: m.Key}
	if key.Tenant == "" {
		key.Tenant = m.Attributes[queue.DefaultTenantAttribute]
	}
	return key
}

// IsReserved reports whether a message of batch must not have an attribute with this name, because the sender sets it.
func IsReserved(batch store.OutboxBatch, name string) bool {
	if name == queue.DefaultTenantAttribute && batch.Key == (store.Key{}) {
		return false // See store.SenderCapabilities.MixedTenants.
	}
	return IsSetBySender(name)
}

// IsSetBySender reports whether name is one of the attributes that a [Stamper] may add, ignoring case.
func IsSetBySender(name string) bool {
	return slices.ContainsFunc([]string{
		queue.DefaultKeyAttribute, queue.DefaultTenantAttribute, queue.DefaultCreatedAtAttribute,
		queue.DefaultOperationAttribute, attrtext.SenderKey, attributeReplayed,
	}, func(reserved string) bool { return strings.EqualFold(reserved, name) })
}

// A Stamper provides the attributes that a sender adds to the messages of a batch.
type Stamper struct {
	Batch store.OutboxBatch

	// Most messages of a batch have the same creation time, so it is formatted once.
	createdAt     time.Time
	createdAtText string
}

// Stamp calls set for each of m's attributes. It leaves out the empty ones.
func (s *Stamper) Stamp(m *store.OutboxMessage, set func(name, value string)) {
	batch := &s.Batch
	var createdAt, replayed string
	if !m.CreatedAt.IsZero() {
		if !m.CreatedAt.Equal(s.createdAt) {
			s.createdAt, s.createdAtText = m.CreatedAt, dlqmeta.FormatTime(m.CreatedAt)
		}
		createdAt = s.createdAtText
	}
	if batch.Replayed {
		replayed = "true"
	}
	for _, a := range [...]struct{ name, value string }{
		{queue.DefaultOperationAttribute, m.Operation},
		{queue.DefaultKeyAttribute, m.Key},
		{queue.DefaultTenantAttribute, batch.Key.Tenant},
		{queue.DefaultCreatedAtAttribute, createdAt},
		{attrtext.SenderKey, batch.Key.ID},
		{attributeReplayed, replayed},
	} {
		if a.value != "" {
			set(a.name, a.value)
		}
	}
}

// Validate checks each message of batch and each destination, and describes the first message that has problems.
func Validate(
	batch store.OutboxBatch, checkDestination func(p *configcheck.Problems, to string),
	checkMessage func(*configcheck.Problems, store.OutboxBatch, *store.OutboxMessage),
) error {
	var p configcheck.Problems
	for i := range batch.Messages {
		m := &batch.Messages[i]
		if i == 0 || m.To != batch.Messages[i-1].To {
			checkDestination(&p, m.To)
		}
		// A producer can leave out one bad job, whereas a handler would create the same message on every attempt.
		isMisconfigured := len(p) > 0 || IsStored(batch)
		checkMessage(&p, batch, m)
		if len(p) == 0 {
			continue
		}
		err := errors.Join(p...)
		if isMisconfigured {
			err = fmt.Errorf("%w: %w", queue.ErrMisconfigured, err)
		}
		return fmt.Errorf("%s to %s: %w", describePosition(batch, i), path.Base(m.To), err)
	}
	return nil
}

// describePosition names a message in an error without quoting its key, which may be personal data.
func describePosition(batch store.OutboxBatch, index int) string {
	noun := "job"
	if IsStored(batch) {
		noun = "message"
	}
	return fmt.Sprintf("%s %d of %d", noun, index+1, len(batch.Messages))
}
