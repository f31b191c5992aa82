package examplesource

import (
	"context"
	"fmt"
	"maps"
	"time"

	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/tests/doctest/examplesource/broker"
)

// Sender implements [store.Sender]. An outbox message's To field names the destination queue.
type Sender struct{ Client *broker.Client }

// Describe implements [store.Sender].
func (Sender) Describe() store.SenderCapabilities { return store.SenderCapabilities{} }

// Validate implements [store.Sender].
func (Sender) Validate(batch store.OutboxBatch) error {
	for _, o := range batch.Messages {
		if o.Group != "" {
			return fmt.Errorf("examplesource: %w: ordering is unsupported; leave Group empty", queue.ErrMisconfigured)
		}
	}
	return nil
}

// Send implements [store.Sender]. It may be called again with the same messages after an error or a crash, so each
// message carries the key, tenant and creation time that the receiver needs to detect duplicates.
func (s Sender) Send(ctx context.Context, batch store.OutboxBatch) error {
	for _, o := range batch.Messages {
		headers := map[string]string{}
		maps.Copy(headers, o.Attributes)
		headers[queue.DefaultKeyAttribute] = o.Key
		headers[queue.DefaultTenantAttribute] = batch.Key.Tenant
		headers[queue.DefaultOperationAttribute] = o.Operation
		headers[queue.DefaultCreatedAtAttribute] = o.CreatedAt.UTC().Format(time.RFC3339Nano)
		maps.DeleteFunc(headers, func(_, value string) bool { return value == "" })
		if _, err := s.Client.Publish(ctx, o.To, headers, o.Body); err != nil {
			return wrapError("send to "+o.To, err)
		}
	}
	return nil
}
