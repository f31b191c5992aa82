package main

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/claimonce/claimonce/examples/payout/pay"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
	memstore "github.com/claimonce/claimonce/store/memory"
)

// A process stands for one process of the operating system. After its crash, its goroutines can change nothing:
// no record, no queue and no provider's books. For everybody else, that is the same as SIGKILL.
type process struct {
	*world

	dead atomic.Bool
	stop context.CancelFunc
}

var errDead = errors.New("the process is dead")

func (p *process) service() *pay.Service {
	return &pay.Service{
		Wallet: providers{p}, Bank: providers{p}, WatchQueue: "watches", MaxLatency: maxLatency, FirstPause: firstPause,
	}
}

// request lets a call arrive, unless its fault comes first.
func (p *process) request(ctx context.Context, account string, c call, arrive func() (string, error)) (string, error) {
	if p.dead.Load() {
		return "", errDead
	}
	if err := ctx.Err(); err != nil {
		return "", err
	}
	f := p.books.takeFault(account, c)
	if f == "" {
		return arrive()
	}
	if f == crashAfter || f == lostAnswer {
		_, _ = arrive()
	}
	p.books.tell(account, "%s: %s", c, f)
	if f == lostRequest || f == lostAnswer {
		return "", context.DeadlineExceeded
	}
	p.dead.Store(true)
	p.stop()
	return "", errDead
}

// send is the process's sender of watch messages.
func (p *process) send(ctx context.Context, d store.Dispatch) error {
	_, err := p.request(ctx, d.Key.ID, sendWatch, func() (string, error) {
		for _, m := range d.Messages {
			p.watches.Send(message(m.Key, m.Body))
		}
		p.books.tell(d.Key.ID, "watch: sent")
		return "", nil
	})
	return err
}

// mortalStore is a process's connection to the store.
type mortalStore struct {
	*memstore.Store

	dead *atomic.Bool
}

func (s mortalStore) Swap(ctx context.Context, k store.Key, e store.Expect, next store.Record) (store.Record, error) {
	if s.dead.Load() {
		return next, nil // Nothing is written. After an error, the ledger would keep trying for a while.
	}
	return s.Store.Swap(ctx, k, e, next)
}

// mortalSource is a process's connection to a queue. A dead process's messages return after the visibility timeout.
type mortalSource struct {
	queue.Source

	dead *atomic.Bool
}

func (s mortalSource) Settle(ctx context.Context, m *queue.Message, d queue.Disposal) (moved bool, err error) {
	if s.dead.Load() {
		return false, nil
	}
	d.Delay = min(d.Delay, longestDelay)
	return s.Source.Settle(ctx, m, d)
}

func (s mortalSource) Extend(ctx context.Context, m *queue.Message) error {
	if s.dead.Load() {
		return nil
	}
	return s.Source.Extend(ctx, m)
}

func (s mortalSource) Close(ctx context.Context) error {
	if s.dead.Load() {
		return nil
	}
	return s.Source.Close(ctx)
}
