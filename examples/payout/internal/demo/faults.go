package demo

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/examples/payout/pay"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

var errCrashed = errors.New("the process has crashed")

func payoutIDOf(key dedupe.Key) string {
	id, _, _ := strings.Cut(key.ID, ":")
	return id
}

// faultySender sends each message twice, unless the scenario crashes the API first.
type faultySender struct {
	*sqs.Sender

	bank *fakeBank
}

func (s faultySender) Send(ctx context.Context, batch store.OutboxBatch) error {
	if s.bank.takeFault(payoutIDOf(batch.Key), crashAfterCommit) {
		return errCrashed
	}
	return errors.Join(s.Sender.Send(ctx, batch), s.Sender.Send(ctx, batch))
}

// faultyTable logs each new status, unless the scenario crashes the API first.
type faultyTable struct {
	pay.Table

	bank *fakeBank
}

func (t faultyTable) Save(ctx context.Context, p pay.Payout) error {
	if !p.IsOpen() && t.bank.takeFault(p.PayoutID, crashInRefresh) {
		return errCrashed
	}
	err := t.Table.Save(ctx, p)
	if err == nil && p.Status != pay.Requested {
		t.bank.logf(p.PayoutID, "status: %s (try %d)", p.Status, p.Try)
	}
	return err
}

// A crashableWorker represents one worker process. After it crashes, its goroutines can no longer write records, settle
// messages or order transfers, so to the rest of the system the crash looks like a SIGKILL.
type crashableWorker struct {
	crashed atomic.Bool
	stop    context.CancelFunc
}

func (w *crashableWorker) crash() error {
	w.crashed.Store(true)
	w.stop()
	return errCrashed
}

// crashableBank is a worker's bank client. It injects the crashes and network faults that each scenario specifies.
type crashableBank struct {
	*fakeBank
	*crashableWorker

	payoutIDs *sync.Map // maps references to payout IDs, even for requests that never reached the bank
}

func (b crashableBank) Transfer(ctx context.Context, reference string, o pay.Order) (string, error) {
	b.payoutIDs.Store(reference, o.PayoutID)
	if b.crashed.Load() || b.takeFault(o.PayoutID, crashBeforeOrder) {
		return "", b.crash()
	}
	if b.takeFault(o.PayoutID, lostRequest) {
		return "", context.DeadlineExceeded
	}
	id, err := b.fakeBank.Transfer(ctx, reference, o)
	if b.takeFault(o.PayoutID, crashAfterOrder) {
		return "", b.crash()
	}
	if b.takeFault(o.PayoutID, lostResponse) {
		return "", context.DeadlineExceeded
	}
	return id, err
}

func (b crashableBank) Find(ctx context.Context, reference string) (id string, found bool, err error) {
	value, _ := b.payoutIDs.Load(reference)
	payoutID, _ := value.(string)
	switch b.scenarios[payoutID].search {
	case searchIsDown:
		b.logf(payoutID, "lookup: the bank's search is down")
		return "", false, errors.New("the search is down")
	case searchWorks:
		id, found, err = b.fakeBank.Find(ctx, reference)
	case searchFindsNothing:
	}
	b.logf(payoutID, "lookup: found=%t", found)
	return id, found, err
}

// crashableStore is a worker's connection to the store. It discards writes once the worker has crashed.
type crashableStore struct {
	store.Store
	*crashableWorker
}

func (s crashableStore) CompareAndSwap(
	ctx context.Context, key store.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	if s.crashed.Load() {
		return next, nil // Drop the write silently, because an error would make the client retry for a while.
	}
	return s.Store.CompareAndSwap(ctx, key, expect, next)
}

// crashableSource is a worker's connection to the queue. After a crash, the worker's messages stay hidden until their
// visibility timeout expires.
type crashableSource struct {
	queue.Source
	*crashableWorker
}

func (s crashableSource) Settle(
	ctx context.Context, m *queue.Message, settlement queue.Settlement,
) (moved bool, err error) {
	if s.crashed.Load() {
		return false, nil
	}
	settlement.Delay = min(settlement.Delay, maxRedeliveryDelay)
	return s.Source.Settle(ctx, m, settlement)
}

func (s crashableSource) Extend(ctx context.Context, m *queue.Message) error {
	if s.crashed.Load() {
		return nil
	}
	return s.Source.Extend(ctx, m)
}
