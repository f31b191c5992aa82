package reconcile_test

import (
	"context"
	"flag"
	"maps"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/idempotency/engine"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

var chaosRuns = flag.Uint64("chaos-runs", basetest.SeedCount(5, 15),
	"how many chaos tests of each kind; a thousand take a few minutes")

const chaosOperations = 6

// Three workers and two reconcilers over one store, on a network where calls are lost, and land minutes late; workers
// die, or are paused for as long as the kind of provider allows, at any point. Whatever happens, each operation is paid
// once, sends its one message, and ends completed.
func TestChaos(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	for name, k := range map[string]provider{
		"voids":           {voids: true, pause: 7200},
		"recognises":      {recognizes: true, pause: 7200},
		"is looked up at": {pause: 29},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for seed := range basetest.Seeds(t, *chaosRuns) {
				synctest.Test(t, func(t *testing.T) { newChaosTest(t, k, seed).run(seed) })
			}
		})
	}
}

// provider is what one can do, and for how many seconds a worker may be paused between its last check and its effect.
type provider struct {
	recognizes, voids bool
	pause             int
}

type chaosTest struct {
	t        *testing.T
	kind     provider
	recovery dedupe.Recovery
	dice     *dice
	store    *flakyStore
	bank     *bank

	mu   sync.Mutex
	sent map[string]map[string]int // by operation and by message
}

func newChaosTest(t *testing.T, k provider, seed uint64) *chaosTest {
	t.Helper()
	d := newDice(seed)
	s := &chaosTest{
		t: t, kind: k, dice: d,
		store: &flakyStore{Store: memstore.New(), dice: d}, bank: newBank(), sent: map[string]map[string]int{},
	}
	s.recovery = reconcile.Lookup(maxLatency, reconcile.Step(step, s.lookup))
	switch {
	case k.voids:
		s.recovery = reconcile.Void(maxLatency, reconcile.Step(step, s.lookup))
	case k.recognizes && seed%3 == 0:
		s.recovery = dedupe.SameKey(dedupe.Forever)
	case k.recognizes && seed%3 == 1:
		s.recovery = reconcile.Lookup(maxLatency, reconcile.SameKey(step, dedupe.Forever))
	}
	return s
}

func (ct *chaosTest) run(seed uint64) {
	for range 2 {
		defer startReconciler(ct.t, newTestReconciler(ct.t, ct.newClient(), ct.recovery, with(func(c *config) {
			c.ScanInterval, c.ScanSegments, c.AttentionPollInterval = time.Minute, 2, 20*time.Second
		})))()
	}
	var workers sync.WaitGroup
	for range 3 {
		workers.Go(func() {
			client := ct.newClient()
			for range 150 {
				ct.deliver(client, ct.dice.n(chaosOperations))
				time.Sleep(ct.dice.seconds(60))
			}
		})
	}
	workers.Wait()
	ct.store.heal()
	time.Sleep(3 * time.Hour) // for the longest pause
	ct.check(seed)
}

// check delivers each message until it is done, as a queue does.
func (ct *chaosTest) check(seed uint64) {
	client := ct.newClient()
	for id := range chaosOperations {
		state := ct.deliver(client, id)
		for tries := 0; tries < 20 && state != store.StateCompleted; tries++ {
			time.Sleep(10 * time.Minute)
			state = ct.deliver(client, id)
		}
		if got := ct.sentOf(id); state != store.StateCompleted || len(got) != 1 {
			ct.t.Errorf("seed %d: operation %d ends %v and sent %v, want it completed, and one message",
				seed, id, state, got)
		}
	}
	paid := ct.bank.payments()
	if ct.kind.recognizes {
		paid = ct.bank.DistinctKeyCount() // the same key again is no payment
	}
	if paid != chaosOperations {
		ct.t.Errorf("seed %d: %d payments of %d operations", seed, paid, chaosOperations)
	}
}

func (ct *chaosTest) newClient() *dedupe.Client {
	return newClientWith(ct.t, ct.store, ct.recovery, dedupe.Config{Sender: outbox.SendFunc(ct.send)})
}

// sentOf is what was sent for an operation, while reconcilers still send for others.
func (ct *chaosTest) sentOf(id int) map[string]int {
	ct.mu.Lock()
	defer ct.mu.Unlock()
	return maps.Clone(ct.sent[keyOf(id).ID])
}

var receipt = dedupe.OutboxMessage{To: "replies", Body: []byte("done")}

func (ct *chaosTest) send(_ context.Context, d store.OutboxBatch) error {
	if !ct.store.isHealthy() && ct.dice.n(5) == 0 {
		return errDown
	}
	ct.mu.Lock()
	defer ct.mu.Unlock()
	for _, m := range d.Messages {
		if ct.sent[d.Key.ID] == nil {
			ct.sent[d.Key.ID] = map[string]int{}
		}
		ct.sent[d.Key.ID][m.ID]++
	}
	return nil
}

func (ct *chaosTest) lookup(_ context.Context, q reconcile.Query) (string, bool, error) {
	if ct.dice.n(6) == 0 {
		return "", false, errDown
	}
	id, found, err := ct.bank.respond(q, ct.kind.voids)
	if ct.dice.n(4) == 0 {
		time.Sleep(ct.dice.seconds(25)) // and the result is old when it comes
	}
	return id, found, err
}

// deliver is one delivery of an operation's message.
func (ct *chaosTest) deliver(client *dedupe.Client, id int) store.State {
	a, err := dedupetest.EngineOf(client).Claim(ct.t.Context(), engine.ClaimRequest{Key: keyOf(id), Digest: "v1:same"})
	if err != nil {
		return store.StateAbsent
	}
	rec := a.Record
	if a.Operation != nil {
		gone := make(chan struct{})
		set := dedupetest.RunUntilCrash(ct.t.Context(), a.Operation,
			ct.handler(sync.OnceFunc(func() { close(gone) })), gone)
		// or it dies before it can send
		if rec = set.Record; set.Err != nil || !ct.store.isHealthy() && ct.dice.n(4) == 0 {
			return store.StateAbsent
		}
	}
	if rec.HasUnsentMessages() {
		_, _ = dedupetest.EngineOf(client).SendOutbox(ct.t.Context(), rec, a.Operation == nil)
	}
	return rec.State
}

// handler pays, unless its worker dies, fails or sleeps.
func (ct *chaosTest) handler(die func()) dedupetest.Handler {
	const beforeStep, afterStep, pauses, afterPayment, noResponse, well = 0, 1, 4, 5, 6, 10
	fate := ct.dice.n(well)
	if ct.store.isHealthy() {
		fate = well
	}
	return func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
		if err := outbox.Send(ctx, op, receipt); err != nil {
			return dedupe.Result{}, err
		}
		if fate == beforeStep {
			time.Sleep(ct.dice.seconds(200))
		}
		return inStep(func(ctx context.Context, key string) (string, error) {
			if fate == afterStep { // its request may be on its way all the same
				die()
			}
			if fate <= pauses {
				time.Sleep(ct.dice.seconds(ct.kind.pause))
			}
			id, err := ct.bank.charge(ctx, key)
			switch {
			case err != nil:
			case fate == afterPayment:
				die()
				<-ctx.Done()
			case fate == noResponse:
				return "", errDown
			}
			return id, err
		})(ctx, op)
	}
}
