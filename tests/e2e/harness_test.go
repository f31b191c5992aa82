package e2e_test

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/testkit/fakebank"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
	"github.com/claimonce/claimonce/store/memstore"
)

func TestMain(m *testing.M) {
	slog.SetDefault(slog.New(slog.DiscardHandler))
	basetest.ReduceGC()
	m.Run()
}

type (
	order     = workertest.OrderPayload
	logBuffer = basetest.SyncBuffer
	worker    = workertest.RunningWorker
)

var (
	elapse   = workertest.AdvanceFakeTime
	errPlain = workertest.ErrUnclassified
	keyOf    = workertest.KeyOf
	wait     = workertest.SleepContext
)

// inMode returns a recovery that writes records with the given mode and never queries a provider.
func inMode(mode store.RecoveryMode) dedupe.Recovery {
	return map[store.RecoveryMode]dedupe.Recovery{
		store.Rerun: dedupe.AtLeastOnce(), store.RerunUnlessStarted: dedupetest.RecoveryWithoutLookups(),
		store.NoRerun: dedupe.AtMostOnce(),
	}[mode]
}

// harness extends workertest.Harness so that emulated AWS services can replace its queue and store.
type harness struct {
	*workertest.Harness

	aws *fakeAWS
}

func newHarness(t *testing.T) *harness {
	t.Helper()
	h := &harness{Harness: workertest.NewHarness(t)}
	dedupetest.EngineTimeoutsOf(&h.Config.Dedupe).ScanSegments = 2 // The table is small.
	dedupetest.SlowDownReconciler(&h.Config.Dedupe)
	h.Open = func() (queue.Source, store.Store) {
		if h.aws == nil {
			return cmp.Or[queue.Source](h.Source, h.Queue), h.Store
		}
		return h.aws.source(), withSeparateCheckpoints(h.aws.records())
	}
	return h
}

// bank is a fake provider that doesn't deduplicate: it pays every request unless the key has been voided. It supports
// lookups and voids by key.
type bank struct {
	fakebank.Provider // Each payment uses the operation id as its reference.

	mu            sync.Mutex
	lookups       map[string]int  // number of lookups per operation id
	silent        map[string]bool // ids of the operations whose lookups currently fail
	lookupLatency time.Duration   // latency of each lookup
}

func newBank() *bank { return &bank{lookups: map[string]int{}, silent: map[string]bool{}} }

const charge = "charge"

// maxLatency is chosen so that a reconciler waits 30 seconds once MaxClockSkew is added.
const maxLatency = 25 * time.Second

// runChargeStep runs f as the "charge" step, which returns the provider id "done".
func runChargeStep(ctx context.Context, op *dedupe.Operation, f func(key string) error) (string, error) {
	return dedupe.Step(ctx, op, charge, func(_ context.Context, key string) (string, error) { return "done", f(key) })
}

// chargeReturning runs a "charge" step that returns err without paying.
func chargeReturning(ctx context.Context, op *dedupe.Operation, err error) (string, error) {
	return runChargeStep(ctx, op, func(string) error { return err })
}

// pay is a handler that pays in one step.
func (b *bank) pay(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
	return runChargeStep(ctx, op, func(key string) error { return b.perform(op.Key().ID, key) })
}

// payThen runs a "charge" step that makes a payment and returns the result of the then callback.
func (b *bank) payThen(ctx context.Context, op *dedupe.Operation, then func() error) (string, error) {
	return runChargeStep(ctx, op, func(key string) error {
		if err := b.perform(op.Key().ID, key); err != nil {
			return err
		}
		return then()
	})
}

// call makes a payment from within a consumer.Call handler and returns the error from the then callback.
func (b *bank) call(ctx context.Context, key string, then func() error) (string, error) {
	if err := b.perform(idOf(ctx), key); err != nil {
		return "", err
	}
	return "done", then()
}

func succeeds() error { return nil }

// idOf returns the idempotency key of the operation being handled.
func idOf(ctx context.Context) string { return consumer.KeyFromContext(ctx).ID }

func (b *bank) perform(id, key string) error {
	if _, err := b.Pay(key, id); err != nil {
		return dedupe.NotCommitted(err)
	}
	return nil
}

func (b *bank) lookup(maxLatency time.Duration) dedupe.Recovery {
	return reconcile.Lookup(maxLatency, b.stepLookups(false)...).WithMaxSearchLag(0)
}

func (b *bank) voids(maxLatency time.Duration) dedupe.Recovery {
	return reconcile.Void(maxLatency, b.stepLookups(true)...).WithMaxSearchLag(0)
}

// stepLookups returns lookups for the "charge" step and for the implicit step of a consumer.Call handler.
func (b *bank) stepLookups(void bool) []reconcile.StepLookup {
	find := b.lookupFunc(void)
	return []reconcile.StepLookup{reconcile.Step(charge, find), reconcile.Step(workertest.Operation, find)}
}

func (b *bank) lookupFunc(void bool) reconcile.LookupFunc {
	return func(ctx context.Context, q reconcile.Query) (id string, found bool, _ error) {
		b.mu.Lock()
		b.lookups[q.OperationKey.ID]++
		b.mu.Unlock()
		if err := wait(ctx, b.lookupLatency); err != nil {
			return "", false, err
		}
		b.mu.Lock()
		defer b.mu.Unlock()
		if b.silent[q.OperationKey.ID] {
			return "", false, errors.New("the bank has not booked it yet")
		}
		if void {
			_ = b.Void(q.DownstreamKey) // Void can fail only when writing a journal, and this bank has none.
		}
		return "found", b.HasPaid(q.DownstreamKey), nil
	}
}

func (b *bank) setLookupFails(id string, on bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.silent[id] = on
}

func (b *bank) lookupCount(id string) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.lookups[id]
}

func (b *bank) wantEffects(t *testing.T, id string, want int) {
	t.Helper()
	if got := b.PaymentCount(id); got != want {
		t.Errorf("%s was paid %d times, want %d", id, got, want)
	}
}

// separateCheckpoints keeps a reconciler's checkpoints out of the table. They are written at random times, so they
// could consume a fault injected for a message or be mistaken for a write of a message's record.
type separateCheckpoints struct {
	*dynamo.Store

	checkpoints *memstore.Store
}

func withSeparateCheckpoints(s *dynamo.Store) separateCheckpoints {
	return separateCheckpoints{s, memstore.New()}
}

func (c separateCheckpoints) of(key store.Key) store.Store {
	if strings.HasPrefix(key.ID, engine.CheckpointFingerprint) {
		return c.checkpoints
	}
	return c.Store
}

func (c separateCheckpoints) Load(ctx context.Context, key store.Key) (store.Record, error) {
	return c.of(key).Load(ctx, key)
}

func (c separateCheckpoints) CompareAndSwap(
	ctx context.Context, key store.Key, e store.Precondition, rec store.Record,
) (store.Record, error) {
	return c.of(key).CompareAndSwap(ctx, key, e, rec)
}
