package outbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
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
	// Every is the pause between two passes. Messages younger than this are left to their producer. Default 10 s.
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

	mu    sync.Mutex
	tried map[dedupe.Key]time.Time // the waiting keys, with the time of their last try or zero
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
	return &Relay{ledger: l, cfg: cfg}, nil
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

// Pass tries the waiting keys, eight at a time and for up to 30 s each. A failing key does not stop the others.
// Keys that have failed before come last. If they still fail after 30 s, the next pass goes on with the rest of them.
func (r *Relay) Pass(ctx context.Context) error {
	var workers sync.WaitGroup
	var failed atomic.Int64
	var first error
	keys, err := r.list(ctx)
	r.order(keys)
	slots, start := make(chan struct{}, relayWorkers), time.Now()
	for _, key := range keys {
		slots <- struct{}{}
		mayRepeat := failed.Load() == 0 || time.Since(start) < relayTimeout
		if ctx.Err() != nil || !r.take(key, mayRepeat) {
			break
		}
		workers.Go(func() {
			if err := r.send(ctx, key); err != nil && failed.Add(1) == 1 {
				first = err
			}
			<-slots
		})
	}
	workers.Wait()
	if first != nil {
		return errors.Join(err, fmt.Errorf("outbox: failed keys: %d; the first: %w", failed.Load(), first))
	}
	return cmp.Or(err, ctx.Err())
}

func (r *Relay) list(ctx context.Context) (keys []dedupe.Key, _ error) {
	due := r.ledger.Now().Add(-r.cfg.Every)
	for q := (dedupe.Query{Relay: true}); ; {
		page, err := r.ledger.List(ctx, q)
		for _, rec := range page.Records {
			if slices.Contains(r.cfg.Operations, rec.Key.Operation) && !rec.AttentionAt.After(due) {
				keys = append(keys, rec.Key)
			}
		}
		if q.Page = page.Next; q.Page == "" {
			return keys, err
		}
	}
}

// order sorts the keys by their last try, and forgets all others. Ties are random, so that a short-lived process does
// not get stuck on the same keys as the one before.
func (r *Relay) order(keys []dedupe.Key) {
	r.mu.Lock()
	defer r.mu.Unlock()
	tried := make(map[dedupe.Key]time.Time, len(keys))
	for _, key := range keys {
		tried[key] = r.tried[key]
	}
	r.tried = tried
	rand.Shuffle(len(keys), func(i, j int) { keys[i], keys[j] = keys[j], keys[i] }) //nolint:gosec // no secret
	slices.SortFunc(keys, func(a, b dedupe.Key) int { return tried[a].Compare(tried[b]) })
}

// take reports whether the key may be tried now, and notes the try.
func (r *Relay) take(key dedupe.Key, mayRepeat bool) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	ok := mayRepeat || r.tried[key].IsZero()
	if ok {
		r.tried[key] = time.Now()
	}
	return ok
}

func (r *Relay) send(ctx context.Context, key dedupe.Key) error {
	ctx, cancel := context.WithTimeout(ctx, relayTimeout)
	defer cancel()
	return flush(ctx, r.ledger, key, true)
}
