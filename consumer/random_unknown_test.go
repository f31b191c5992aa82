package consumer_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/adapters/memory"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/store"
	db "github.com/claimonce/claimonce/store/memory"
)

// The same with a provider that recognises no key and often does not answer: what is unknown is asked about beside the
// messages, so that each key is paid once, answers its customer once, and leaves neither a message nor an open record.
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
	b := &moody{dice: workertest.NewDice(seed), paid: map[string]int{}, replies: map[string]map[string]bool{}}
	queue, records := memory.New(memory.Config{}), db.New()
	for i := range keys * 3 {
		m := memory.Message{
			Body: []byte(`{"amount":1}`), Attributes: map[string]string{"Idempotency-Key": fmt.Sprint("k", i%keys)},
		}
		if groups > 0 {
			m.Group = fmt.Sprint("g", i%keys%groups)
		}
		queue.Send(m)
	}
	start := func() *workertest.Worker {
		c, err := workertest.New(operation, flakySource{queue.Source(), b.dice},
			flakyStore{records, b.dice}, consumer.JSON(b.handle), consumer.Config{
				Recovery: reconcile.LookUp(mostMoody, reconcile.Step("pay", b.find)), Workers: 4,
				Drain: 5 * time.Second, Ledger: ledgertest.Tuned(
					dedupe.Config{AttemptBound: 1000, Sender: outbox.SendFunc(b.send)}, engine.Tuning{ScanSegments: 4}),
				Advanced: consumer.Advanced{Reconciling: reconcile.Config{ScanEvery: 10 * time.Minute}},
			})
		if err != nil {
			t.Fatal(err)
		}
		return workertest.StartWorker(t, c)
	}
	workers := []*workertest.Worker{start(), start()}
	for i := range 20 { // deployments
		elapse(b.dice.UpTo(time.Minute))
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
		if b.paid[id] != 1 || len(b.replies[id]) != 1 {
			t.Errorf("%s was paid %d times and sent %d messages, want one of each", id, b.paid[id], len(b.replies[id]))
		}
	}
	for rec := range records.All() {
		if rec.State != store.StateCompleted || rec.Undispatched() {
			t.Errorf("%v is left %v, with %d messages sent at %v", rec.Key, rec.State, rec.Outgoing, rec.DispatchedAt)
		}
	}
}

// moody is a provider, and whoever gets the replies.
type moody struct {
	dice    *workertest.Dice
	mu      sync.Mutex
	paid    map[string]int
	replies map[string]map[string]bool
}

// mostMoody is how long a request can take until it has an effect.
const mostMoody = 30 * time.Second

var reply = dedupe.Outgoing{To: "replies", Body: []byte("paid")}

func (b *moody) handle(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
	if err := outbox.Send(ctx, op, reply); err != nil {
		return "", err
	}
	if b.dice.Roll(0.2) {
		return "", errPlain
	}
	return workertest.InStep(b.pay)(ctx, op, order{})
}

func (b *moody) pay(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
	if b.dice.Roll(0.1) {
		return "", errPlain // nothing arrived, but who knows
	}
	arrives := b.dice.UpTo(mostMoody)
	pay := func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.paid[op.Key().ID]++
	}
	time.AfterFunc(arrives, pay) // whatever becomes of whoever asked
	if err := wait(ctx, arrives+time.Millisecond); err != nil {
		return "", err
	}
	if b.dice.Roll(0.2) {
		panic("at random")
	}
	return "paid", nil
}

func (b *moody) find(_ context.Context, q reconcile.Question) (string, bool, error) {
	if b.dice.Roll(0.3) {
		return "", false, errBroken
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return "paid", b.paid[q.Operation.ID] > 0, nil
}

func (b *moody) send(_ context.Context, d store.Dispatch) error {
	if b.dice.Roll(0.3) {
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
