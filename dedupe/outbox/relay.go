package outbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/retry"
	"github.com/claimonce/claimonce/internal/setting"
)

// RelayConfig holds the settings of a [Relay].
type RelayConfig struct {
	// Operations are the operations whose messages the ledger's Sender can send. Required, because other services with
	// other brokers may share the table.
	Operations []string
	// Every is the pause between two passes. Younger messages are left to their producer. Default 10 s.
	Every time.Duration
}

// A Relay sends the messages that a producer or an HTTP handler stored but did not send, because it died or the broker
// was down. It reads an index of just these records: one query on PostgreSQL, sixteen on DynamoDB.
//
// A Relay is safe for concurrent use, and any number of processes may run one. Two relays may send the same message,
// with the same id and idempotency key. Messages of different keys leave in any order.
type Relay struct {
	ledger *dedupe.Ledger
	cfg    RelayConfig
}

const (
	relayWorkers = 8
	relayTimeout = 30 * time.Second // for one key
)

// NewRelay builds a relay. Its error lists every wrong setting.
func NewRelay(l *dedupe.Ledger, cfg RelayConfig) (*Relay, error) {
	cfg.Every, cfg.Operations = cmp.Or(cfg.Every, 10*time.Second), slices.Clone(cfg.Operations)
	_, lists := l.Store().(dedupe.Lister)
	var problems setting.Problems
	problems.If(!lists, "the store %T cannot list its records", l.Store())
	problems.If(l.Config().Outbox == nil, "the ledger has no Outbox; set it with outbox.New")
	problems.If(len(cfg.Operations) == 0, "Operations is empty; name the operations whose messages to send")
	problems.Duration("Every", cfg.Every)
	if err := errors.Join(problems...); err != nil {
		return nil, fmt.Errorf("outbox: the relay cannot be built: %w", err)
	}
	return &Relay{l, cfg}, nil
}

// Run makes passes until ctx ends. It reports failures to the ledger's logger.
func (r *Relay) Run(ctx context.Context) {
	for {
		if err := r.Pass(ctx); err != nil && ctx.Err() == nil {
			r.ledger.Config().Logger.ErrorContext(ctx, "the relay has left messages unsent", "err", err)
		}
		if !retry.Sleep(ctx, retry.Spread(r.cfg.Every)) {
			return
		}
	}
}

// Pass tries each waiting key once, eight at a time and for up to 30 s each. A failing key does not stop the others.
func (r *Relay) Pass(ctx context.Context) error {
	var workers sync.WaitGroup
	var failed atomic.Int64
	var first error
	keys := make(chan dedupe.Key)
	for range relayWorkers {
		workers.Go(func() {
			for key := range keys {
				if err := r.send(ctx, key); err != nil && failed.Add(1) == 1 {
					first = err
				}
			}
		})
	}
	err := r.list(ctx, keys)
	workers.Wait()
	if first != nil {
		return errors.Join(err, fmt.Errorf("outbox: unsent keys: %d; the first: %w", failed.Load(), first))
	}
	return err
}

func (r *Relay) list(ctx context.Context, keys chan<- dedupe.Key) error {
	defer close(keys)
	due := r.ledger.Now().Add(-r.cfg.Every)
	for q := (dedupe.Query{Relay: true}); ; {
		page, err := r.ledger.List(ctx, q)
		for _, rec := range page.Records {
			if slices.Contains(r.cfg.Operations, rec.Key.Operation) && !rec.AttentionAt.After(due) {
				keys <- rec.Key
			}
		}
		if q.Page = page.Next; q.Page == "" {
			return err
		}
	}
}

func (r *Relay) send(ctx context.Context, key dedupe.Key) error {
	ctx, cancel := context.WithTimeout(ctx, relayTimeout)
	defer cancel()
	err := flush(ctx, r.ledger, key, true)
	if refusal, ok := errors.AsType[sendError](err); ok {
		return fmt.Errorf("%v: %v", key, refusal.LogValue())
	}
	return err
}
