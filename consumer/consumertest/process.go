package consumertest

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"log/slog"
	"runtime"
	"slices"
	"sync/atomic"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

// A process is a consumer for one delivery or one question. It is also that consumer's source, store and log.
type process struct {
	*memory.Store

	w        *Worker
	cfg      consumer.Config
	consumer *consumer.Consumer
	outcome  *Outcome
	disposal queue.Disposal
	crashed  atomic.Bool

	operation atomic.Pointer[string] // of the last write; a claim comes before every step
	requests  atomic.Int64           // HTTP requests with the handler's context, or with one that is derived from it
	mistake   atomic.Pointer[error]  // of the handler; it fails the test
}

func (w *Worker) start(cfg consumer.Config, records *memory.Store, o *Outcome) (p *process, err error) {
	p = &process{Store: records, w: w, outcome: o}
	cfg.Source, cfg.Store, cfg.Logger = source{&p.disposal}, p, slog.New(slog.NewTextHandler(p, nil))
	cfg.Ledger.Sender, cfg.Ledger.Results, cfg.KeyLimit = outbox.SendFunc(p.send), nil, nil
	p.cfg = cfg
	if observe := cfg.Observe; observe != nil {
		cfg.Observe = func(ctx context.Context, e consumer.Event) {
			if !p.crashed.Load() {
				observe(ctx, e)
			}
		}
	}
	p.consumer, err = consumer.New(cfg)
	return p, err
}

func (p *process) deliver(ctx context.Context, m queue.Message) (e consumer.Event, _ error) {
	m.Body, m.Attributes = bytes.Clone(m.Body), slices.Clone(m.Attributes)
	events, err := p.consumer.Handle(countRequests(ctx, &p.requests), []*queue.Message{&m})
	if err = cmp.Or(context.Cause(ctx), err); err != nil {
		return e, err
	}
	if mistake := p.mistake.Load(); mistake != nil {
		return e, *mistake
	}
	if e = events[0]; errors.Is(e.Err, store.ErrSetup) {
		return e, e.Err
	}
	return e, nil
}

// Swap crashes the process before or after the write, if that is the test's point.
func (p *process) Swap(
	ctx context.Context, key store.Key, expect store.Expect, next store.Record,
) (store.Record, error) {
	p.operation.Store(&key.Operation)
	before, after := pointsAround(p.w.load(key), next)
	p.pass(before)
	current, err := p.Store.Swap(ctx, key, expect, next)
	p.pass(after)
	return current, err
}

// pass ends the goroutine of a process that has crashed. An error would not do, because the handler could act on it.
// A frozen goroutine would keep the handler's locks, which a real crash frees.
func (p *process) pass(where string) {
	if p.crashed.Load() || p.reach(point{fault: crash, where: where}) {
		p.crashed.Store(true)
		runtime.Goexit()
	}
}

// reach reports whether the test's fault strikes at a point. A decoy's process has its own store, and no points.
func (p *process) reach(at point) bool {
	return !p.crashed.Load() && p.Store == p.w.records && p.w.crashes.reach(at, p.w.messages)
}

func (p *process) send(_ context.Context, d store.Dispatch) error {
	for _, m := range d.Messages {
		if !slices.ContainsFunc(p.outcome.Sent, func(sent store.Outgoing) bool { return sent.ID == m.ID }) {
			p.outcome.Sent = append(p.outcome.Sent, m)
		}
	}
	return nil
}

// Write passes the log on to the test. A process that has crashed says nothing more.
func (p *process) Write(line []byte) (int, error) {
	if p.crashed.Load() || p.w.t.Context().Err() != nil {
		return len(line), nil //nolint:nilerr // The test is over, so the line is dropped.
	}
	return p.w.t.Output().Write(line)
}

// A source only notes how a delivery ends, because the Worker hands each message over itself.
type source struct{ disposal *queue.Disposal }

func (source) Describe() queue.Traits                       { return queue.Traits{Name: "consumertest"} }
func (source) Extend(context.Context, *queue.Message) error { return nil }
func (source) Close(context.Context) error                  { return nil }

func (source) Receive(context.Context, int) ([]*queue.Message, error) {
	return nil, errors.ErrUnsupported
}

func (s source) Settle(_ context.Context, _ *queue.Message, d queue.Disposal) (moved bool, _ error) {
	*s.disposal = d
	return false, nil
}
