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
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

var storms = flag.Uint64("storms", basetest.SeedCount(5, 15),
	"how many storms of each kind; a thousand take a few minutes")

const stormOperations = 6

// Three workers and two runners over one store, in weather where calls are lost, and land minutes late; workers die, or
// are paused for as long as the kind of provider allows, at any point. Whatever happens, each operation is paid once,
// sends its one message, and ends completed.
func TestStorms(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	for name, k := range map[string]provider{
		"voids":           {voids: true, pause: 7200},
		"recognises":      {recognises: true, pause: 7200},
		"is looked up at": {pause: 29},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for seed := range basetest.Seeds(t, *storms) {
				synctest.Test(t, func(t *testing.T) { newStorm(t, k, seed).blow(seed) })
			}
		})
	}
}

// provider is what one can do, and for how many seconds a worker may be paused between its last check and its effect.
type provider struct {
	recognises, voids bool
	pause             int
}

type storm struct {
	t        *testing.T
	kind     provider
	recovery dedupe.Recovery
	dice     *dice
	store    *weather
	bank     *bank

	mu   sync.Mutex
	sent map[string]map[string]int // by operation and by message
}

func newStorm(t *testing.T, k provider, seed uint64) *storm {
	t.Helper()
	d := newDice(seed)
	s := &storm{
		t: t, kind: k, dice: d,
		store: &weather{Store: memory.New(), dice: d}, bank: newBank(), sent: map[string]map[string]int{},
	}
	s.recovery = reconcile.LookUp(maxLatency, reconcile.Step(step, s.find))
	switch {
	case k.voids:
		s.recovery = reconcile.Void(maxLatency, reconcile.Step(step, s.find))
	case k.recognises && seed%3 == 0:
		s.recovery = dedupe.SameKey(dedupe.Forever)
	case k.recognises && seed%3 == 1:
		s.recovery = reconcile.LookUp(maxLatency, reconcile.SameKey(step, dedupe.Forever))
	}
	return s
}

func (s *storm) blow(seed uint64) {
	for range 2 {
		defer running(s.t, newRunner(s.t, s.ledger(), s.recovery, with(func(c *config) {
			c.ScanEvery, c.ScanSegments, c.ListEvery = time.Minute, 2, 20*time.Second
		})))()
	}
	var workers sync.WaitGroup
	for range 3 {
		workers.Go(func() {
			l := s.ledger()
			for range 150 {
				s.deliver(l, s.dice.n(stormOperations))
				time.Sleep(s.dice.seconds(60))
			}
		})
	}
	workers.Wait()
	s.store.clears()
	time.Sleep(3 * time.Hour) // for the longest pause
	s.check(seed)
}

// check delivers each message until it is done, as a queue does.
func (s *storm) check(seed uint64) {
	l := s.ledger()
	for id := range stormOperations {
		state := s.deliver(l, id)
		for tries := 0; tries < 20 && state != store.StateCompleted; tries++ {
			time.Sleep(10 * time.Minute)
			state = s.deliver(l, id)
		}
		if got := s.sentOf(id); state != store.StateCompleted || len(got) != 1 {
			s.t.Errorf("seed %d: operation %d ends %v and sent %v, want it completed, and one message",
				seed, id, state, got)
		}
	}
	paid := s.bank.payments()
	if s.kind.recognises {
		paid = s.bank.KeyCount() // the same key again is no payment
	}
	if paid != stormOperations {
		s.t.Errorf("seed %d: %d payments of %d operations", seed, paid, stormOperations)
	}
}

func (s *storm) ledger() *dedupe.Ledger {
	return ledgerWith(s.t, s.store, s.recovery, dedupe.Config{Sender: outbox.SendFunc(s.send)})
}

// sentOf is what was sent for an operation, while runners still send for others.
func (s *storm) sentOf(id int) map[string]int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.sent[keyOf(id).ID])
}

var receipt = dedupe.Outgoing{To: "replies", Body: []byte("done")}

func (s *storm) send(_ context.Context, d store.Dispatch) error {
	if !s.store.isFair() && s.dice.n(5) == 0 {
		return errDown
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, m := range d.Messages {
		if s.sent[d.Key.ID] == nil {
			s.sent[d.Key.ID] = map[string]int{}
		}
		s.sent[d.Key.ID][m.ID]++
	}
	return nil
}

func (s *storm) find(_ context.Context, q reconcile.Question) (string, bool, error) {
	if s.dice.n(6) == 0 {
		return "", false, errDown
	}
	id, found, err := s.bank.answer(q, s.kind.voids)
	if s.dice.n(4) == 0 {
		time.Sleep(s.dice.seconds(25)) // and the answer is old when it comes
	}
	return id, found, err
}

// deliver is one delivery of an operation's message.
func (s *storm) deliver(l *dedupe.Ledger, id int) store.State {
	a, err := ledgertest.Engine(l).Claim(s.t.Context(), engine.Request{Key: keyOf(id), Digest: "v1:same"})
	if err != nil {
		return store.StateAbsent
	}
	rec := a.Record
	if a.Operation != nil {
		gone := make(chan struct{})
		set := ledgertest.RunUntil(s.t.Context(), a.Operation,
			s.handler(sync.OnceFunc(func() { close(gone) })), gone)
		if rec = set.Record; set.Err != nil || !s.store.isFair() && s.dice.n(4) == 0 { // or it dies before it can send
			return store.StateAbsent
		}
	}
	if rec.Undispatched() {
		_, _ = ledgertest.Engine(l).Dispatch(s.t.Context(), rec, a.Operation == nil)
	}
	return rec.State
}

// handler pays, unless its worker dies, fails or sleeps.
func (s *storm) handler(die func()) ledgertest.Handler {
	const beforeMark, afterMark, pauses, afterPayment, noAnswer, well = 0, 1, 4, 5, 6, 10
	fate := s.dice.n(well)
	if s.store.isFair() {
		fate = well
	}
	return func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
		if err := outbox.Send(ctx, op, receipt); err != nil {
			return dedupe.Result{}, err
		}
		if fate == beforeMark {
			time.Sleep(s.dice.seconds(200))
		}
		return inStep(func(ctx context.Context, key string) (string, error) {
			if fate == afterMark { // its request may be on its way all the same
				die()
			}
			if fate <= pauses {
				time.Sleep(s.dice.seconds(s.kind.pause))
			}
			id, err := s.bank.charge(ctx, key)
			switch {
			case err != nil:
			case fate == afterPayment:
				die()
				<-ctx.Done()
			case fate == noAnswer:
				return "", errDown
			}
			return id, err
		})(ctx, op)
	}
}
