package reconcile_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
)

const step = "charge"

// settings are short of nothing but surprises: lease 60 s, margin 5 s, so that a record is due 60 s + settle after its
// last write.
var settings = reconcile.Config{ProviderTimeout: 30 * time.Second, AskAfter: time.Minute}

func newLedger(t *testing.T, store store.Store, mode dedupe.Mode) *dedupe.Ledger {
	t.Helper()
	return ledgerWith(t, store, dedupe.Config{OnAbandoned: mode})
}

func ledgerWith(t *testing.T, store store.Store, cfg dedupe.Config) *dedupe.Ledger {
	t.Helper()
	cfg.DownstreamMemory = cmp.Or(cfg.DownstreamMemory, dedupe.Forever)
	l, err := dedupe.NewLedger(store, cfg)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func newRunner(t *testing.T, l *dedupe.Ledger, by reconcile.Reconciler, cfg reconcile.Config) *reconcile.Runner {
	t.Helper()
	r, err := reconcile.New(l, "pay", by, cfg)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func keyOf(id any) dedupe.Key { return dedupe.Key{Operation: "pay", ID: fmt.Sprintf("k-%v", id)} }

func claim(t *testing.T, l *dedupe.Ledger, id any) engine.Answer {
	t.Helper()
	a, err := ledgertest.Engine(l).Claim(t.Context(), engine.Request{Key: keyOf(id), Digest: "v1:same"})
	if err != nil {
		t.Fatal(err)
	}
	return a
}

// dies claims, runs the handler, and is never heard of again.
func dies(t *testing.T, l *dedupe.Ledger, id any, handler func(ctx context.Context, op *dedupe.Operation)) {
	t.Helper()
	gone := make(chan struct{})
	close(gone)
	done := make(chan struct{})
	op := claim(t, l, id).Operation
	if op == nil {
		t.Fatalf("%v: not claimed", id)
	}
	ledgertest.RunUntil(t.Context(), op, func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
		defer close(done)
		handler(ctx, op)
		<-ctx.Done()
		return dedupe.Result{}, ctx.Err()
	}, gone)
	<-done
}

// begins is a handler that dies after its mark, having paid or not.
func begins(t *testing.T, b *bank, pays bool) func(context.Context, *dedupe.Operation) {
	t.Helper()
	return func(ctx context.Context, op *dedupe.Operation) {
		s, err := op.Begin(context.WithoutCancel(ctx), step)
		if err != nil {
			t.Errorf("begin: %v", err)
		}
		if pays {
			b.pay(s.Key())
		}
	}
}

// pay runs an operation to its end, as a redelivery would; it reports the state afterwards.
func pay(t *testing.T, l *dedupe.Ledger, b *bank, id any) store.State {
	t.Helper()
	a := claim(t, l, id)
	if a.Operation == nil {
		return a.Record.State
	}
	return ledgertest.Run(t.Context(), a.Operation,
		func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
			s, err := op.Begin(ctx, step)
			if err != nil {
				return dedupe.Result{}, err
			}
			if !b.pay(s.Key()) {
				return dedupe.Result{}, dedupe.NotCommitted(errors.New("the key is void"))
			}
			return engine.JSONResult("paid"), nil
		}).State
}

func stateOf(t *testing.T, l *dedupe.Ledger, id any) store.State {
	t.Helper()
	rec, err := l.Load(t.Context(), keyOf(id))
	if err != nil {
		t.Fatal(err)
	}
	return rec.State
}

// bank is a provider that recognises no key by itself: each request pays, unless its key is void.
type bank struct {
	mu    sync.Mutex
	paid  map[string]int
	void  map[string]bool
	asked []string // keys of operations, in the order of the questions
}

func newBank() *bank { return &bank{paid: map[string]int{}, void: map[string]bool{}} }

func (b *bank) pay(key string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.void[key] {
		return false
	}
	b.paid[key]++
	return true
}

func (b *bank) payments() (n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, times := range b.paid {
		n += times
	}
	return n
}

func (b *bank) questions() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.asked)
}

func (b *bank) lookUp(_ context.Context, q reconcile.Question) (reconcile.Answer, error) {
	return b.answer(q, false), nil
}

func (b *bank) voids(_ context.Context, q reconcile.Question) (reconcile.Answer, error) {
	return b.answer(q, true), nil
}

func (b *bank) answer(q reconcile.Question, void bool) reconcile.Answer {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.asked = append(b.asked, q.Key().ID)
	for _, key := range q.DownstreamKeys(step) {
		if void {
			b.void[key] = true
		}
		if b.paid[key] > 0 {
			return reconcile.CommittedJSON("found")
		}
	}
	return reconcile.NotCommitted("the bank has no payment")
}

// watch keeps what a runner tells.
type watch struct {
	mu     sync.Mutex
	events []reconcile.Event
	at     []time.Time
}

func (w *watch) observe(_ context.Context, e reconcile.Event) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.events, w.at = append(w.events, e), append(w.at, time.Now())
}

// told is all of it, for a test whose runner goes on.
func (w *watch) told() []reconcile.Event {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.events)
}

func (w *watch) of(kind reconcile.Kind) (n int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, e := range w.events {
		if e.Kind == kind {
			n++
		}
	}
	return n
}

// running starts a runner and ends it, and waits for it, with the test.
func running(t *testing.T, r *reconcile.Runner) (stop func()) {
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
