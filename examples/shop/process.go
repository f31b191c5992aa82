package main

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
	memstore "github.com/claimonce/claimonce/store/memory"
)

// A process stands for one process of the operating system. After its crash, its goroutines can change nothing:
// no record, no queue and no provider's books. For everybody else, that is the same as SIGKILL.
type process struct {
	books *books
	dead  atomic.Bool
	stop  context.CancelFunc
}

var errDead = errors.New("the process is dead")

func (p *process) crash() {
	p.dead.Store(true)
	p.stop()
}

// request carries an effect to its provider.
func (p *process) request(j job, key string, knowsKeys bool) error {
	if p.dead.Load() {
		return errDead
	}
	p.books.add(j, key, knowsKeys)
	return nil
}

// processStore is a process's connection to the store.
type processStore struct {
	*memstore.Store

	dead *atomic.Bool
}

func (s processStore) Swap(ctx context.Context, k store.Key, e store.Expect, next store.Record) (store.Record, error) {
	if s.dead.Load() {
		return next, nil // Nothing is written. After an error, the ledger would keep trying for a while.
	}
	return s.Store.Swap(ctx, k, e, next)
}

// longestDelay shortens the wait of a message that a worker hands back, so that the demonstration ends soon.
const longestDelay = 2 * time.Second

// processSource is a process's connection to the queue. A dead process's messages return after the visibility timeout.
type processSource struct {
	queue.Source

	dead *atomic.Bool
}

func (s processSource) Settle(ctx context.Context, m *queue.Message, d queue.Disposal) (moved bool, err error) {
	if s.dead.Load() {
		return false, nil
	}
	d.Delay = min(d.Delay, longestDelay)
	return s.Source.Settle(ctx, m, d)
}

func (s processSource) Extend(ctx context.Context, m *queue.Message) error {
	if s.dead.Load() {
		return nil
	}
	return s.Source.Extend(ctx, m)
}

func (s processSource) Close(ctx context.Context) error {
	if s.dead.Load() {
		return nil
	}
	return s.Source.Close(ctx)
}
