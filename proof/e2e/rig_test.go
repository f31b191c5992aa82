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
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/internal/testkit/psp"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
	"github.com/claimonce/claimonce/store/memory"
)

func TestMain(m *testing.M) {
	slog.SetDefault(slog.New(slog.DiscardHandler))
	basetest.CollectLess()
	m.Run()
}

type (
	order  = workertest.Order
	page   = basetest.Page
	worker = workertest.Worker
)

var (
	elapse   = workertest.Elapse
	errPlain = workertest.ErrPlain
	keyOf    = workertest.KeyOf
	wait     = workertest.Wait
)

// inMode returns a recovery whose records have that mode. It asks no provider.
func inMode(mode store.Mode) dedupe.Recovery {
	return map[store.Mode]dedupe.Recovery{
		store.Rerun: dedupe.AtLeastOnce(), store.RerunUnlessBegun: ledgertest.Marked(),
		store.NoRerun: dedupe.AtMostOnce(),
	}[mode]
}

// rig is the shared rig, with a cloud in place of its queue and its store.
type rig struct {
	*workertest.Rig

	cloud *cloud
}

func newRig(t *testing.T) *rig {
	t.Helper()
	r := &rig{Rig: workertest.NewRig(t)}
	ledgertest.Tuning(&r.Config.Ledger).ScanSegments = 2 // The table is small.
	ledgertest.QuietReconciler(&r.Config.Ledger)
	r.Open = func() (queue.Source, store.Store) {
		if r.cloud == nil {
			return cmp.Or[queue.Source](r.Source, r.Queue), r.Store
		}
		return r.cloud.source(), withOwnBookmarks(r.cloud.records())
	}
	return r
}

// bank is a provider that recognises no key by itself: each request pays, unless its key is void. It answers look-ups
// and voids by key.
type bank struct {
	psp.Provider // A payment's reference is its operation's id.

	mu     sync.Mutex
	asked  map[string]int  // by operation, as is silent
	silent map[string]bool // nothing is known of it yet
	takes  time.Duration   // an answer
}

func newBank() *bank { return &bank{asked: map[string]int{}, silent: map[string]bool{}} }

const charge = "charge"

// maxLatency makes a reconciler wait for 30 s, with the ledger's margin.
const maxLatency = 25 * time.Second

// inCharge runs f as the step "charge", whose id is "done".
func inCharge(ctx context.Context, op *dedupe.Operation, f func(key string) error) (string, error) {
	return dedupe.Step(ctx, op, charge, func(_ context.Context, key string) (string, error) { return "done", f(key) })
}

// chargeEnds runs the step "charge" without an effect. The step returns err.
func chargeEnds(ctx context.Context, op *dedupe.Operation, err error) (string, error) {
	return inCharge(ctx, op, func(string) error { return err })
}

// pay is a handler that pays in one step.
func (b *bank) pay(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
	return inCharge(ctx, op, func(key string) error { return b.perform(op.Key().ID, key) })
}

// payThen pays, and calls then before the step ends.
func (b *bank) payThen(ctx context.Context, op *dedupe.Operation, then func() error) (string, error) {
	return inCharge(ctx, op, func(key string) error {
		if err := b.perform(op.Key().ID, key); err != nil {
			return err
		}
		return then()
	})
}

// call pays for the consumer.Call that ctx belongs to, and calls then before it returns.
func (b *bank) call(ctx context.Context, key string, then func() error) (string, error) {
	if err := b.perform(idOf(ctx), key); err != nil {
		return "", err
	}
	return "done", then()
}

func succeeds() error { return nil }

// idOf returns the idempotency key that a handler runs for.
func idOf(ctx context.Context) string { return consumer.KeyFromContext(ctx).ID }

func (b *bank) perform(id, key string) error {
	if _, err := b.Pay(key, id); err != nil {
		return dedupe.NotCommitted(err)
	}
	return nil
}

func (b *bank) lookUp(maxLatency time.Duration) dedupe.Recovery {
	return reconcile.LookUp(maxLatency, b.finders(false)...)
}

func (b *bank) voids(maxLatency time.Duration) dedupe.Recovery {
	return reconcile.Void(maxLatency, b.finders(true)...)
}

// finders answer for the step "charge" and for a Call.
func (b *bank) finders(void bool) []reconcile.Finder {
	find := b.finder(void)
	return []reconcile.Finder{reconcile.Step(charge, find), reconcile.Step(workertest.Operation, find)}
}

func (b *bank) finder(void bool) reconcile.FindFunc {
	return func(ctx context.Context, q reconcile.Question) (id string, found bool, _ error) {
		b.mu.Lock()
		b.asked[q.Operation.ID]++
		b.mu.Unlock()
		if err := wait(ctx, b.takes); err != nil {
			return "", false, err
		}
		b.mu.Lock()
		defer b.mu.Unlock()
		if b.silent[q.Operation.ID] {
			return "", false, errors.New("the bank has not booked it yet")
		}
		if void {
			_ = b.Void(q.Key) // Only a journal can fail.
		}
		return "found", b.Paid(q.Key), nil
	}
}

func (b *bank) silence(id string, on bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.silent[id] = on
}

func (b *bank) questions(id string) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.asked[id]
}

func (b *bank) wantEffects(t *testing.T, id string, want int) {
	t.Helper()
	if got := b.Count(id); got != want {
		t.Errorf("%s was paid %d times, want %d", id, got, want)
	}
}

// ownBookmarks keeps a reconciler's bookmarks out of the table. They are written at random times, so they could use up
// a fault that is meant for a message, or pass for a message's write.
type ownBookmarks struct {
	*dynamo.Store

	bookmarks *memory.Store
}

func withOwnBookmarks(s *dynamo.Store) ownBookmarks { return ownBookmarks{s, memory.New()} }

func (s ownBookmarks) of(key store.Key) store.Store {
	if strings.HasPrefix(key.ID, engine.Bookmark) {
		return s.bookmarks
	}
	return s.Store
}

func (s ownBookmarks) Load(ctx context.Context, key store.Key) (store.Record, error) {
	return s.of(key).Load(ctx, key)
}

func (s ownBookmarks) Swap(ctx context.Context, key store.Key, e store.Expect, rec store.Record) (store.Record, error) {
	return s.of(key).Swap(ctx, key, e, rec)
}
