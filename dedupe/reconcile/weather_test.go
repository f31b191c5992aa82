package reconcile_test

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

// dice are shared by all that happens in a storm.
type dice struct {
	mu  sync.Mutex
	rnd *rand.Rand
}

func newDice(seed uint64) *dice { return &dice{rnd: rand.New(rand.NewPCG(seed, 7))} }

func (d *dice) n(n int) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.rnd.IntN(n)
}

func (d *dice) seconds(most int) time.Duration {
	return time.Duration(d.n(most*1000)) * time.Millisecond
}

// weather is a way to a store on which calls and answers are lost, answers are slow, and writes land long after their
// callers have given up.
type weather struct {
	*memory.Store

	dice *dice
	mu   sync.Mutex
	fair bool
}

func (w *weather) clears() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.fair = true
}

func (w *weather) isFair() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.fair
}

// Load implements [store.Store].
func (w *weather) Load(ctx context.Context, key dedupe.Key) (store.Record, error) {
	if !w.isFair() && w.dice.n(30) == 0 {
		return store.Record{}, errDown
	}
	return w.Store.Load(ctx, key)
}

// Swap implements [store.Store].
func (w *weather) Swap(
	ctx context.Context, key dedupe.Key, expect store.Expect, next store.Record,
) (store.Record, error) {
	next = next.Clone()
	lands := func() (store.Record, error) { return w.Store.Swap(context.WithoutCancel(ctx), key, expect, next) }
	if w.isFair() {
		return lands()
	}
	switch w.dice.n(30) {
	case 0: // never arrives
		return store.Record{}, errDown
	case 1, 2: // the answer is lost
		_, _ = lands()
		return store.Record{}, errDown
	case 3, 4: // arrives when nobody waits any more
		time.AfterFunc(w.dice.seconds(300), func() { _, _ = lands() })
		return store.Record{}, errDown
	case 5, 6: // the answer takes longer than a lease, perhaps
		current, err := lands()
		t := time.NewTimer(w.dice.seconds(100))
		defer t.Stop()
		select {
		case <-t.C:
			return current, err
		case <-ctx.Done():
			return store.Record{}, ctx.Err()
		}
	}
	return lands()
}
