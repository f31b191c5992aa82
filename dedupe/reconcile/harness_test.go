package reconcile_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/testkit/fakebank"
	"github.com/claimonce/claimonce/store"
)

func TestMain(m *testing.M) {
	basetest.ReduceGC()
	m.Run()
}

// step is the step name used in these tests. It matches the operation name, as it does for a consumer.Call.
const step = "pay"

const reconcileGroup = "the shop"

// maxLatency plus the 5 s clock skew margin is one minute. With the one-minute lease, a record is therefore due for a
// lookup two minutes after its owner's last renewal.
const maxLatency = 55 * time.Second

// A config holds a reconciler's settings along with overrides for its client's settings.
type config struct {
	reconcile.Config
	engine.Timeouts

	Logger *slog.Logger // overrides the client's logger
}

var (
	settings       config
	withoutLookups = dedupetest.RecoveryWithoutLookups()
)

// lookupRecovery and void have no MaxSearchLag, so "not found" counts at once unless there has been a burst.
func lookupRecovery(find reconcile.LookupFunc) dedupe.Recovery {
	return reconcile.Lookup(maxLatency, find).WithMaxSearchLag(0)
}

func void(find reconcile.LookupFunc) dedupe.Recovery {
	return reconcile.Void(maxLatency, find).WithMaxSearchLag(0)
}

var errBankDown = errors.New("the bank does not respond")

func failLookup(context.Context, reconcile.Query) (string, bool, error) {
	return "", false, errBankDown
}

func newClient(t *testing.T, store store.Store, recovery dedupe.Recovery) *dedupe.Client {
	t.Helper()
	return newClientWith(t, store, recovery, dedupe.Config{})
}

func newClientWith(t *testing.T, store store.Store, recovery dedupe.Recovery, cfg dedupe.Config) *dedupe.Client {
	t.Helper()
	cfg.ReconcileGroup = reconcileGroup
	return dedupetest.NewClient(t, store, recovery, cfg)
}

func newTestReconciler(t *testing.T, client *dedupe.Client, by dedupe.Recovery, cfg config) *testReconciler {
	t.Helper()
	e := dedupetest.EngineOf(client)
	r, observe := &testReconciler{}, cfg.Observe
	cfg.Observe = func(ctx context.Context, e reconcile.Event) {
		if r.observe(e); observe != nil {
			observe(ctx, e)
		}
	}
	own := e.Config()
	own.Timeouts, own.Logger = cfg.WithDefaults(e.Rules().Lease), cmp.Or(cfg.Logger, own.Logger)
	own.CallOperation = "pay"
	e, err := engine.New(e.Store(), own)
	if err == nil {
		r.Reconciler, err = reconcile.New(engine.WrapOpaque[dedupe.Client](e), "pay", by, cfg.Config)
	}
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func keyOf(id any) dedupe.Key { return dedupe.Key{Operation: "pay", ID: fmt.Sprintf("k-%v", id)} }

// claim claims an operation the way consumer.Call does, so that a lookup that finds the step completes the operation.
func claim(t *testing.T, client *dedupe.Client, id any) engine.ClaimResult {
	t.Helper()
	a, err := dedupetest.EngineOf(client).Claim(t.Context(),
		engine.ClaimRequest{Key: keyOf(id), Digest: "v1:same", IsCall: true})
	if err != nil {
		t.Fatal(err)
	}
	return a
}

// runAndCrash simulates a worker that claims an operation, runs the handler and crashes before recording the outcome.
func runAndCrash(t *testing.T, client *dedupe.Client, id any, handler func(ctx context.Context, op *dedupe.Operation)) {
	t.Helper()
	gone := make(chan struct{})
	close(gone)
	done := make(chan struct{})
	op := claim(t, client, id).Operation
	if op == nil {
		t.Fatalf("%v: not claimed", id)
	}
	dedupetest.RunUntilCrash(t.Context(), op, func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
		defer close(done)
		handler(ctx, op)
		<-ctx.Done()
		return dedupe.Result{}, ctx.Err()
	}, gone)
	<-done
}

// startStep returns a handler whose step starts but gets no response. If pays is true, the payment is made anyway.
func startStep(t *testing.T, b *bank, pays bool) func(context.Context, *dedupe.Operation) {
	t.Helper()
	return func(ctx context.Context, op *dedupe.Operation) {
		ctx = context.WithoutCancel(ctx)
		_, err := dedupe.Step(ctx, op, step, func(_ context.Context, key string) (string, error) {
			if pays {
				b.pay(key)
			}
			return "", errBankDown
		})
		if !errors.Is(err, errBankDown) {
			t.Errorf("step: %v", err)
		}
	}
}

// makeUnknown creates a record that needs attention because its step got no response.
func makeUnknown(t *testing.T, client *dedupe.Client, id any) {
	t.Helper()
	dedupetest.RunHandler(t.Context(), claim(t, client, id).Operation,
		inStep(func(context.Context, string) (string, error) { return "", errBankDown }))
}

// inStep returns a handler that runs effect as its only step and returns the provider ID.
func inStep(effect engine.EffectFunc) dedupetest.Handler {
	return func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
		id, err := dedupe.Step(ctx, op, step, effect)
		return engine.JSONResult(id), err
	}
}

// pay simulates a redelivery: it runs the operation if it can be claimed, and returns the resulting state.
func pay(t *testing.T, client *dedupe.Client, b *bank, id any) store.State {
	t.Helper()
	a := claim(t, client, id)
	if a.Operation == nil {
		return a.Record.State
	}
	return dedupetest.RunHandler(t.Context(), a.Operation, inStep(b.charge)).State
}

func recordOf(t *testing.T, client *dedupe.Client, id any) store.Record {
	t.Helper()
	rec, err := engine.FromClient(client).Load(t.Context(), keyOf(id))
	if err != nil {
		t.Fatal(err)
	}
	return rec
}

func stateOf(t *testing.T, client *dedupe.Client, id any) store.State {
	t.Helper()
	return recordOf(t, client, id).State
}

// bank is a fake provider that does not deduplicate: every request makes a payment unless its key has been voided.
type bank struct {
	fakebank.Provider

	mu       sync.Mutex
	lookedUp []string // operation IDs, in the order they were looked up
}

func newBank() *bank { return &bank{} }

func (b *bank) pay(key string) bool {
	_, err := b.Pay(key, "charge")
	return err == nil
}

func (b *bank) payments() int { return b.PaymentCount("charge") }

func (b *bank) lookups() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.lookedUp)
}

func (b *bank) charge(_ context.Context, key string) (string, error) {
	if !b.pay(key) {
		return "", dedupe.NotCommitted(errors.New("the key is void"))
	}
	return "paid", nil
}

func (b *bank) lookup(_ context.Context, q reconcile.Query) (string, bool, error) {
	return b.respond(q, false)
}

func (b *bank) voidLookup(_ context.Context, q reconcile.Query) (string, bool, error) {
	return b.respond(q, true)
}

func (b *bank) respond(q reconcile.Query, void bool) (id string, found bool, _ error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.lookedUp = append(b.lookedUp, q.OperationKey.ID)
	if void {
		_ = b.Void(q.DownstreamKey) // Void cannot fail because this provider has no journal.
	}
	if b.HasPaid(q.DownstreamKey) {
		return "found", true, nil
	}
	return "", false, nil
}

// eventLog records the events that a reconciler emits.
type eventLog struct {
	mu     sync.Mutex
	events []reconcile.Event
	at     []time.Time
}

func (w *eventLog) observe(_ context.Context, e reconcile.Event) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.events, w.at = append(w.events, e), append(w.at, time.Now())
}

// snapshot returns a copy of the events so far. It is safe to call while the reconciler is running.
func (w *eventLog) snapshot() []reconcile.Event {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.events)
}

func (w *eventLog) countOf(kind reconcile.Kind) (n int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, e := range w.events {
		if e.Kind == kind {
			n++
		}
	}
	return n
}

// startReconciler runs r in the background. The returned function stops it and waits for it to exit.
func startReconciler(t *testing.T, r *testReconciler) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		if err := r.Run(ctx); err != nil {
			t.Errorf("run: %v", err)
		}
	}()
	return func() {
		cancel()
		<-ended
	}
}

// counts tallies a reconciler's events by kind.
type counts struct {
	Completed, Found, Retryable int64 // KindResolved events, by result
	StillUnknown, Hung, HungNow int64 // each is a subset of the previous one
	Discarded, GivenUp, Listed  int64
	Sent, NotSent, Errors       int64
}

// A testReconciler is a Reconciler that records the events it emits.
type testReconciler struct {
	*reconcile.Reconciler

	mu     sync.Mutex
	events []reconcile.Event
}

func (r *testReconciler) observe(e reconcile.Event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.events = append(r.events, e)
}

func (r *testReconciler) Counts() counts {
	c, _ := r.countsFrom(0)
	c.HungNow = r.Backlog().HungLookups
	return c
}

func (r *testReconciler) RunOnce(ctx context.Context) (counts, error) {
	_, before := r.countsFrom(0)
	err := r.Reconciler.RunOnce(ctx)
	c, _ := r.countsFrom(before)
	c.HungNow = r.Backlog().HungLookups
	return c, err
}

func (r *testReconciler) countsFrom(first int) (c counts, next int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	of := map[reconcile.Kind]*int64{
		reconcile.KindResolved: &c.Retryable, reconcile.KindStillUnknown: &c.StillUnknown, reconcile.KindHung: &c.Hung,
		reconcile.KindDiscarded: &c.Discarded, reconcile.KindGivenUp: &c.GivenUp,
		reconcile.KindNeedsAttention: &c.Listed,
		reconcile.KindSent:           &c.Sent, reconcile.KindNotSent: &c.NotSent, reconcile.KindError: &c.Errors,
		reconcile.KindScanLate: new(int64), reconcile.KindHeld: new(int64),
		reconcile.KindLongBurst: new(int64), reconcile.KindSearchLagging: new(int64),
	}
	for _, e := range r.events[first:] {
		switch resolved := e.Kind == reconcile.KindResolved; {
		case resolved && e.State == dedupe.StateCompleted:
			c.Completed++
		case resolved && e.Found:
			c.Found++
		default:
			*of[e.Kind]++
		}
	}
	c.StillUnknown += c.Hung
	return c, len(r.events)
}
