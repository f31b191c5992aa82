package consumer_test

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/adapters/memqueue"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

const oneDay = 24 * time.Hour

// A deployEnv holds the queue, store and provider that are shared by successive versions of a worker.
type deployEnv struct {
	t       *testing.T
	queue   *memqueue.Queue
	records *memstore.Store
	bank    *fakeBank
}

func withDeployEnv(t *testing.T, test func(t *testing.T, s *deployEnv)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		test(t, &deployEnv{t: t, queue: memqueue.New(memqueue.Config{}), records: memstore.New(), bank: &fakeBank{}})
	})
}

// payment is the message body used in the deploy tests.
type payment struct {
	Items []string `json:"items"`
}

var refundKey = dedupe.Key{Operation: "refund", ID: "r-1"}

// sendTo sends a message with the given idempotency key and body. pairs lists additional attributes as alternating
// names and values.
func sendTo(q *memqueue.Queue, key, body string, pairs ...string) {
	m := memqueue.Message{Body: []byte(body), Attributes: map[string]string{}}
	for pair := range slices.Chunk(append(pairs, queue.DefaultKeyAttribute, key), 2) {
		m.Attributes[pair[0]] = pair[1]
	}
	q.Send(m)
}

func (s *deployEnv) send(pairs ...string) { sendTo(s.queue, refundKey.ID, `{}`, pairs...) }

// start runs a worker until stop is called. It supplies test defaults for the fields that cfg leaves unset.
func (s *deployEnv) start(cfg consumer.Config) (c *consumer.Consumer, stop func()) {
	s.t.Helper()
	cfg.Operation, cfg.Logger = refundKey.Operation, cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	cfg.Reconciler.ScanInterval = reconcile.NeverScan
	cfg.MaxAttempts = cmp.Or(cfg.MaxAttempts, cfg.Dedupe.MaxAttempts, 10)
	if cfg.Source == nil {
		cfg.Source = s.queue.Source()
	}
	if cfg.Store == nil {
		cfg.Store = s.records
	}
	c, err := consumer.New(cfg)
	if err != nil {
		s.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(s.t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = c.Run(ctx) }) // The tests check the record rather than Run's error.
	return c, func() {
		cancel()
		running.Wait()
	}
}

func (s *deployEnv) runFor(d time.Duration, cfg consumer.Config) {
	s.t.Helper()
	_, stop := s.start(cfg)
	time.Sleep(d)
	stop()
}

// crash simulates a worker crash. It runs a worker that permanently loses write access to the store right after its
// first request for step takes effect.
func (s *deployEnv) crash(step string, cfg consumer.Config) {
	s.t.Helper()
	link := &severableStore{Store: s.records}
	s.bank.after = func(name string) error {
		if name != step {
			return nil
		}
		link.cut()
		return context.DeadlineExceeded
	}
	cfg.Store = link
	s.runFor(time.Second, cfg)
	s.bank.after = nil
}

func (s *deployEnv) record() store.Record {
	s.t.Helper()
	rec, err := s.records.Load(s.t.Context(), refundKey)
	if err != nil {
		s.t.Fatal(err)
	}
	return rec
}

// want checks the effects performed by the bank and the final state of the record. Pass "listed" as end to expect a
// record that needs attention, whatever its state.
func (s *deployEnv) want(effects, end string) {
	s.t.Helper()
	rec := s.record()
	got := rec.State.String()
	if rec.Attention.Reasons != 0 {
		got = "listed"
	}
	if s.bank.effects() != effects || got != end {
		s.t.Errorf("got effects %q and state %s (%s), want %q and %s", s.bank.effects(), got, rec.Reason, effects, end)
	}
}

// severableStore simulates one process's connection to the store. After cut is called, all writes fail.
type severableStore struct {
	*memstore.Store

	mu   sync.Mutex
	down bool
}

func (s *severableStore) cut() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.down = true
}

func (s *severableStore) CompareAndSwap(
	ctx context.Context, k store.Key, e store.Precondition, next store.Record,
) (store.Record, error) {
	s.mu.Lock()
	down := s.down
	s.mu.Unlock()
	if down {
		return store.Record{}, errors.New("connection reset")
	}
	return s.Store.CompareAndSwap(ctx, k, e, next)
}

// A fakeBank is a provider that accepts the downstream key either as an idempotency key or as a reference. Requests
// with an idempotency key are deduplicated but cannot be looked up. Requests with a reference can be looked up but are
// not deduplicated.
type fakeBank struct {
	// before and after are optional hooks that can fail a request before or after it takes effect. Set them only while
	// no worker is running.
	before, after func(effect string) error

	mu               sync.Mutex
	done             []string
	keys, references []string
}

// A bankRequest performs an effect at a provider.
type bankRequest func(effect, key string) (id string, err error)

func (b *fakeBank) withKey(effect, key string) (string, error) {
	return b.request(effect, key, &b.keys)
}

func (b *fakeBank) withReference(effect, key string) (string, error) {
	return b.request(effect, key, &b.references)
}

func (b *fakeBank) request(effect, key string, seen *[]string) (string, error) {
	if b.before != nil {
		if err := b.before(effect); err != nil {
			return "", err
		}
	}
	b.mu.Lock()
	if seen != &b.keys || !slices.Contains(b.keys, key) {
		b.done, *seen = append(b.done, effect), append(*seen, key)
	}
	b.mu.Unlock()
	if b.after != nil {
		return "id-" + effect, b.after(effect)
	}
	return "id-" + effect, nil
}

func (b *fakeBank) lookup(_ context.Context, q reconcile.Query) (string, bool, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return "id-" + q.Step, slices.Contains(b.references, q.DownstreamKey), nil
}

func (b *fakeBank) effects() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return strings.Join(b.done, " ")
}

// failEffect returns a fakeBank hook that fails every request for the given effect with err.
func failEffect(effect string, err error) func(string) error {
	return func(name string) error {
		if name != effect {
			return nil
		}
		return err
	}
}

var errBankBusy = dedupe.NotCommitted(errors.New("409"))

// refundCall returns a Call handler that issues a refund through request.
func refundCall(request bankRequest) consumer.Handler {
	return consumer.Call(func(_ context.Context, key string, _ payment) (string, error) {
		return request("refund", key)
	})
}

// stepsHandler returns a handler that runs the given steps in order. Each step performs the effect of the same name,
// unless it is written as name=effect: "pay=refund" is a step named pay that issues a refund.
func stepsHandler(request bankRequest, steps ...string) consumer.Handler {
	return consumer.JSON(func(ctx context.Context, op *dedupe.Operation, _ payment) (id string, err error) {
		for _, step := range steps {
			name, effect, _ := strings.Cut(step, "=")
			id, err = dedupe.Step(ctx, op, name, func(_ context.Context, key string) (string, error) {
				return request(cmp.Or(effect, name), key)
			})
			if err != nil {
				return "", err
			}
		}
		return id, nil
	})
}

// refundJob returns a Job handler that issues a refund without a downstream key.
func refundJob(b *fakeBank) consumer.Handler {
	return consumer.Job(func(context.Context, payment) error {
		_, err := b.withReference("refund", "")
		return err
	})
}

// steplessHandler returns a JSON handler that issues a refund directly instead of inside dedupe.Step.
func steplessHandler(b *fakeBank) consumer.Handler {
	return consumer.JSON(func(context.Context, *dedupe.Operation, payment) (string, error) {
		return b.withReference("refund", "")
	})
}

// lookupAll returns a Lookup recovery with a lookup function for every step that these tests use.
func lookupAll(b *fakeBank) dedupe.Recovery {
	var all []reconcile.StepLookup
	for _, step := range []string{"refund", "book", "check", "pay"} {
		all = append(all, reconcile.Step(step, b.lookup))
	}
	return reconcile.Lookup(time.Minute, all...).WithMaxSearchLag(0)
}
