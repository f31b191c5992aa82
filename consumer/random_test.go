package consumer_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/adapters/memqueue"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/testkit/fakebank"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

// flakyStore fails before a write, or after it, and takes its time.
type flakyStore struct {
	*memstore.Store

	rng *workertest.SeededRand
}

func (s flakyStore) Load(ctx context.Context, key dedupe.Key) (store.Record, error) {
	if s.rng.Chance(0.05) {
		return store.Record{}, errBroken
	}
	return s.Store.Load(ctx, key)
}

func (s flakyStore) CompareAndSwap(
	ctx context.Context, key dedupe.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	if s.rng.Chance(0.1) {
		return store.Record{}, errBroken
	}
	if err := wait(ctx, s.rng.DurationBelow(100*time.Millisecond)); err != nil {
		return store.Record{}, err
	}
	rec, err := s.Store.CompareAndSwap(ctx, key, expect, next)
	if s.rng.Chance(0.1) {
		return store.Record{}, errBroken // the response is lost
	}
	return rec, err
}

// flakySource fails in each of its calls, before or after they did what they should.
type flakySource struct {
	queue.Source

	rng *workertest.SeededRand
}

func (s flakySource) call(f func() error) error {
	if s.rng.Chance(0.1) {
		return errBroken
	}
	if err := f(); err != nil {
		return err
	}
	if s.rng.Chance(0.1) {
		return errBroken
	}
	return nil
}

func (s flakySource) Receive(ctx context.Context, limit int) ([]*queue.Message, error) {
	if s.rng.Chance(0.1) {
		return nil, errBroken
	}
	return s.Source.Receive(ctx, limit)
}

func (s flakySource) Settle(ctx context.Context, m *queue.Message, d queue.Settlement) (bool, error) {
	if d.Disposition != queue.Acked && d.Disposition != queue.Nacked {
		return s.Source.Settle(ctx, m, d)
	}
	return false, s.call(func() error {
		_, err := s.Source.Settle(ctx, m, d)
		return err
	})
}

func (s flakySource) Extend(ctx context.Context, m *queue.Message) error {
	return s.call(func() error { return s.Source.Extend(ctx, m) })
}

// Workers come and go, and their calls to the queue and the store fail at random. The provider recognizes no key and
// often does not respond. Each key is still paid once, replies to its customer once, and leaves neither a message nor
// an open record.
func TestRandomFaultsOfAProvider(t *testing.T) {
	for _, groups := range []int{0, 5} {
		for seed := range basetest.Seeds(t, basetest.SeedCount(2, 6)) {
			t.Run(fmt.Sprintf("groups %d seed %d", groups, seed), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { randomProvider(t, seed, groups) })
			})
		}
	}
}

func randomProvider(t *testing.T, seed uint64, groups int) {
	const keys = 20
	b := &moody{rng: workertest.NewSeededRand(seed), replies: map[string]map[string]bool{}}
	queue, records := memqueue.New(memqueue.Config{}), memstore.New()
	for i := range keys * 3 {
		m := memqueue.Message{
			Body: []byte(`{"amount":1}`), Attributes: map[string]string{"Idempotency-Key": fmt.Sprint("k", i%keys)},
		}
		if groups > 0 {
			m.Group = fmt.Sprint("g", i%keys%groups)
		}
		queue.Send(m)
	}
	start := func() *workertest.RunningWorker {
		c, err := workertest.NewConsumer(operation, flakySource{queue.Source(), b.rng},
			flakyStore{records, b.rng}, consumer.JSON(b.handle), consumer.Config{
				Recovery: reconcile.Lookup(maxMoody, reconcile.Step("pay", b.lookup)), Workers: 4,
				DrainTimeout: 5 * time.Second, Dedupe: dedupetest.WithEngineTimeouts(
					dedupe.Config{MaxAttempts: 1000, Sender: outbox.SendFunc(b.send)},
					engine.Timeouts{ScanSegments: 4}),
				Advanced: consumer.Advanced{Reconciler: reconcile.Config{ScanInterval: 10 * time.Minute}},
			})
		if err != nil {
			t.Fatal(err)
		}
		return workertest.StartWorker(t, c)
	}
	workers := []*workertest.RunningWorker{start(), start()}
	for i := range 20 { // deployments
		elapse(b.rng.DurationBelow(time.Minute))
		workers[i%2].Stop()
		workers[i%2] = start()
	}
	elapse(20 * time.Hour)
	for _, w := range workers {
		w.Stop()
	}
	if n, dead := queue.Len(), queue.DeadLetters(); n != 0 || len(dead) != 0 {
		t.Errorf("%d messages are left, and the dead letters %+v", n, dead)
	}
	for i := range keys {
		id := fmt.Sprint("k", i)
		if paid := b.bank.PaymentCount(id); paid != 1 || len(b.replies[id]) != 1 {
			t.Errorf("%s was paid %d times and sent %d messages, want one of each", id, paid, len(b.replies[id]))
		}
	}
	for rec := range records.All() {
		if rec.State != store.StateCompleted || rec.HasUnsentMessages() {
			t.Errorf("%v is left %v, with %d messages sent at %v",
				rec.Key, rec.State, rec.Outbox.Count, rec.Outbox.SentAt)
		}
	}
}

// moody is a provider, and whoever gets the replies.
type moody struct {
	rng     *workertest.SeededRand
	bank    fakebank.Provider
	mu      sync.Mutex
	replies map[string]map[string]bool
}

// maxMoody is how long a request can take until it has an effect.
const maxMoody = 30 * time.Second

var reply = dedupe.OutboxMessage{To: "replies", Body: []byte("paid")}

func (b *moody) handle(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
	if err := outbox.Send(ctx, op, reply); err != nil {
		return "", err
	}
	if b.rng.Chance(0.2) {
		return "", errPlain
	}
	return workertest.SingleStepHandler(b.pay)(ctx, op, order{})
}

func (b *moody) pay(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
	if b.rng.Chance(0.1) {
		return "", errPlain // nothing arrived, but who knows
	}
	arrives := b.rng.DurationBelow(maxMoody)
	pay := func() { _, _ = b.bank.Pay("", op.Key().ID) }
	time.AfterFunc(arrives, pay) // whatever becomes of whoever asked
	if err := wait(ctx, arrives+time.Millisecond); err != nil {
		return "", err
	}
	if b.rng.Chance(0.2) {
		panic("at random")
	}
	return "paid", nil
}

func (b *moody) lookup(_ context.Context, q reconcile.Query) (string, bool, error) {
	if b.rng.Chance(0.3) {
		return "", false, errBroken
	}
	return "paid", b.bank.PaymentCount(q.Key.ID) > 0, nil
}

func (b *moody) send(_ context.Context, d store.OutboxBatch) error {
	if b.rng.Chance(0.3) {
		return errBroken
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, m := range d.Messages {
		if b.replies[d.Key.ID] == nil {
			b.replies[d.Key.ID] = map[string]bool{}
		}
		b.replies[d.Key.ID][m.ID] = true
	}
	return nil
}
