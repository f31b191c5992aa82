package main

import (
	"context"
	"sync"
)

// refundTable is your own table of refunds, indexed by idempotency key. Its rows never expire, so they reveal a
// duplicate even after claimonce's record has expired. Each write must be safe to repeat.
type refundTable interface {
	refundID(ctx context.Context, key string) (string, error) // returns "" if no refund ID is stored for key
	saveDownstreamKey(ctx context.Context, key, downstreamKey string) error
	saveRefundID(ctx context.Context, key, refundID string) error
}

// memoryRefundTable is an in-memory refundTable that loses its data on exit. Replace it with your database.
type memoryRefundTable struct{ rows sync.Map }

type row struct {
	downstreamKey string // lets an operator look up the refund at the provider
	refundID      string // empty until the provider has paid
}

func (t *memoryRefundTable) row(key string) row {
	stored, _ := t.rows.Load(key)
	r, _ := stored.(row)
	return r
}

func (t *memoryRefundTable) refundID(_ context.Context, key string) (string, error) {
	return t.row(key).refundID, nil
}

func (t *memoryRefundTable) saveDownstreamKey(_ context.Context, key, downstreamKey string) error {
	t.rows.Store(key, row{downstreamKey: downstreamKey})
	return nil
}

func (t *memoryRefundTable) saveRefundID(_ context.Context, key, refundID string) error {
	t.rows.Store(key, row{downstreamKey: t.row(key).downstreamKey, refundID: refundID})
	return nil
}
