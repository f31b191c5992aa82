// Package examplesource is a whole adapter for Pigeon, a broker that does not exist. Copy it to write your own, and
// read the comment of package queue first. It imports only what an adapter outside this repository can import.
package examplesource

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/tests/doctest/examplesource/broker"
)

// Config names a queue.
type Config struct {
	Client      *broker.Client
	Queue       string
	DeadLetters string        // the queue for messages that cannot run
	Visibility  time.Duration // how long a received message is hidden
}

// Source implements [queue.Source].
type Source struct {
	cfg Config

	open      context.Context //nolint:containedctx // It ends with Close.
	stop      context.CancelFunc
	receiving sync.Mutex // Close takes it, to wait for a running Receive.
	held      sync.Map   // the deliveries that Close must requeue
}

// A delivery is what the source keeps in a message's Receipt.
type delivery struct {
	broker.Message // as received, because a handler may change its own copy

	source *Source
	acked  atomic.Bool
}

// New returns a source. It makes no call.
func New(cfg Config) *Source {
	s := &Source{cfg: cfg}
	s.open, s.stop = context.WithCancel(context.Background())
	return s
}

// Describe implements [queue.Source].
func (s *Source) Describe() queue.Capabilities {
	return queue.Capabilities{
		Name:               "the Pigeon queue " + s.cfg.Queue,
		VisibilityTimeout:  s.cfg.Visibility,
		CompetingConsumers: true,
		Check:              s.check,
		MaxRedeliveryAge:   func(context.Context) (time.Duration, error) { return broker.Retention, nil },
	}
}

func (s *Source) check(ctx context.Context) error {
	_, _, err := s.cfg.Client.Count(ctx, s.cfg.Queue)
	return explain("look for "+s.cfg.Queue, err)
}

// Receive implements [queue.Source].
func (s *Source) Receive(ctx context.Context, limit int) ([]*queue.Message, error) {
	s.receiving.Lock()
	defer s.receiving.Unlock()
	if s.open.Err() != nil {
		return nil, errors.New("examplesource: receive: the source is closed")
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.open, cancel)() //nolint:contextcheck // Close ends the call.

	pulled, err := s.cfg.Client.Pull(ctx, s.cfg.Queue, max(limit, 1), s.cfg.Visibility)
	var messages []*queue.Message
	for _, m := range pulled {
		d := &delivery{Message: m, source: s}
		s.held.Store(d, nil)
		messages = append(messages, d.message())
	}
	return messages, explain("receive", err)
}

func (d *delivery) message() *queue.Message {
	m := &queue.Message{
		ID: d.ID, Body: slices.Clone(d.Body), SentAt: d.SentAt, ReceiveCount: d.Deliveries, Receipt: d,
	}
	for _, name := range slices.Sorted(maps.Keys(d.Headers)) {
		value := []byte(d.Headers[name])
		m.Attributes = append(m.Attributes, queue.Attribute{Name: name, Value: value, Binary: !utf8.Valid(value)})
	}
	readDeadLetter(m)
	return m
}

// Extend implements [queue.Source].
func (s *Source) Extend(ctx context.Context, m *queue.Message) error {
	d, err := s.deliveryOf(m)
	if err != nil {
		return err
	}
	return explain("extend", s.cfg.Client.Touch(ctx, s.cfg.Queue, d.Receipt, s.cfg.Visibility))
}

// Settle implements [queue.Source].
func (s *Source) Settle(ctx context.Context, m *queue.Message, how queue.Settlement) (moved bool, err error) {
	d, err := s.deliveryOf(m)
	if err != nil {
		return false, err
	}
	switch how.Disposition {
	case queue.Acked:
		err = s.ack(ctx, d)
	case queue.Nacked:
		err = s.cfg.Client.Release(ctx, s.cfg.Queue, d.Receipt, how.Delay)
	case queue.DeadLettered:
		err = s.deadLetter(ctx, d, how)
	case queue.Abandoned: // The visibility timeout brings it back.
	default:
		err = errors.New("invalid disposition")
	}
	s.held.Delete(d) // After an error, the visibility timeout brings it back too.
	return false, explain("settle", err)
}

// ack may be called twice, but the broker knows a receipt only once.
func (s *Source) ack(ctx context.Context, d *delivery) error {
	if d.acked.Load() {
		return nil
	}
	if err := s.cfg.Client.Delete(ctx, s.cfg.Queue, d.Receipt); err != nil {
		return err
	}
	d.acked.Store(true)
	return nil
}

func (s *Source) deliveryOf(m *queue.Message) (*delivery, error) {
	d, ok := m.Receipt.(*delivery)
	if !ok || d.source != s {
		return nil, errors.New("examplesource: the message comes from another source")
	}
	return d, nil
}

// Close implements [queue.Source].
func (s *Source) Close(ctx context.Context) error {
	s.stop()
	s.receiving.Lock()
	defer s.receiving.Unlock()
	for held := range s.held.Range {
		if d, ok := held.(*delivery); ok {
			_ = s.cfg.Client.Release(ctx, s.cfg.Queue, d.Receipt, 0) // If this fails, the message only comes later.
		}
	}
	s.held.Clear()
	return nil
}

// explain tells the worker what a broker's error means.
func explain(what string, err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, broker.ErrExpired):
		return fmt.Errorf("examplesource: %s: %w: %w", what, queue.ErrNotHeld, err)
	case errors.Is(err, broker.ErrNoQueue):
		return fmt.Errorf("examplesource: %s: %w: %w; create it", what, queue.ErrMisconfigured, err)
	}
	return fmt.Errorf("examplesource: %s: %w", what, err)
}
