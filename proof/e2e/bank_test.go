package e2e_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
)

// bank is a provider that recognises no key by itself: each request pays, unless its key is void. It answers look-ups
// and voids by key.
type bank struct {
	mu      sync.Mutex
	paid    map[string]bool // by downstream key
	void    map[string]bool
	effects map[string]int // by operation, as all below
	asked   map[string]int
	silent  map[string]bool // nothing is known of it yet
	takes   time.Duration   // an answer
}

func newBank() *bank {
	return &bank{
		paid: map[string]bool{}, void: map[string]bool{}, effects: map[string]int{},
		asked: map[string]int{}, silent: map[string]bool{},
	}
}

const charge = "charge"

// pay begins the step and performs it.
func (b *bank) pay(ctx context.Context, op *dedupe.Operation) error {
	step, err := op.Begin(ctx, charge)
	if err != nil {
		return err
	}
	return b.perform(op, step)
}

func (b *bank) perform(op *dedupe.Operation, step dedupe.Step) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.void[step.Key()] {
		return dedupe.NotCommitted(errors.New("the key is void"))
	}
	b.paid[step.Key()] = true
	b.effects[op.Key().ID]++
	return nil
}

func (b *bank) lookUp() reconcile.Reconciler {
	return reconcile.LookUp(func(ctx context.Context, q reconcile.Question) (reconcile.Answer, error) {
		return b.answer(ctx, q, false)
	})
}

func (b *bank) voids() reconcile.Reconciler {
	return reconcile.Void(func(ctx context.Context, q reconcile.Question) (reconcile.Answer, error) {
		return b.answer(ctx, q, true)
	})
}

func (b *bank) answer(ctx context.Context, q reconcile.Question, void bool) (reconcile.Answer, error) {
	b.mu.Lock()
	b.asked[q.Key().ID]++
	b.mu.Unlock()
	if err := wait(ctx, b.takes); err != nil {
		return reconcile.Answer{}, err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.silent[q.Key().ID] {
		return reconcile.StillUnknown("the bank has not booked it yet"), nil
	}
	for _, key := range q.DownstreamKeys(charge) {
		if b.paid[key] {
			return reconcile.CommittedJSON("found"), nil
		}
		if void {
			b.void[key] = true
		}
	}
	return reconcile.NotCommitted("the bank has no payment"), nil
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
	b.mu.Lock()
	defer b.mu.Unlock()
	if got := b.effects[id]; got != want {
		t.Errorf("%s was paid %d times, want %d", id, got, want)
	}
}
