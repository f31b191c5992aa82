package modelcheck_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/proof/modelcheck"
	"github.com/claimonce/claimonce/store"
)

// settle is how long a reconciler waits: longer than any time-out here.
const settle = time.Minute

var key = store.Key{Tenant: "t", Operation: "refund", ID: "k"}

// TestLedgerUnderEveryFault drives the real ledger, not a model of it: one operation, and trouble at any of its calls,
// in every combination. However it goes, the operation takes effect once, and its record says so in the end.
func TestLedgerUnderEveryFault(t *testing.T) {
	t.Parallel()
	for _, r := range []struct {
		name string
		mode store.Mode
		psp  modelcheck.Provider
	}{
		{"rerun, recognises", store.Rerun, modelcheck.Recognises},
		{"rerun_unless_begun, plain, looks up", store.RerunUnlessBegun, modelcheck.Plain},
		{"rerun_unless_begun, voids", store.RerunUnlessBegun, modelcheck.Voids},
		{"reconcile, plain, looks up", store.Reconcile, modelcheck.Plain},
		{"reconcile, voids", store.Reconcile, modelcheck.Voids},
	} {
		runs := everyScript(ledgerTroubles, func(c *chooser) bool {
			l := live(t, r.mode, r.psp, c)
			if rec := l.store.rec; l.effects != 1 || rec.State != store.StateCompleted {
				t.Errorf("%s, choices %v: %d effects, and the record says %v\n%s",
					r.name, c.script, l.effects, rec.State, l.log.String())
			}
			return !t.Failed()
		})
		report(t, fmt.Sprintf("%11d  lives of an operation with the real ledger, %s: once each\n", runs, r.name))
	}
}

// TestLedgerWithoutPromise shows that the search finds a second effect where docs/guarantees.md says "at least once".
func TestLedgerWithoutPromise(t *testing.T) {
	t.Parallel()
	twice := ""
	everyScript(1, func(c *chooser) bool {
		if l := live(t, store.Rerun, modelcheck.Plain, c); l.effects > 1 {
			twice = l.log.String()
		}
		return twice == ""
	})
	if twice == "" {
		t.Error("mode rerun had one effect with a provider that recognises no keys, whatever went wrong")
	}
	t.Log("\n" + twice)
}

func live(t *testing.T, mode store.Mode, psp modelcheck.Provider, c *chooser) *life {
	t.Helper()
	l := &life{mode: mode, psp: psp, choice: c, store: &register{}, known: map[string]bool{}, void: map[string]bool{}}
	synctest.Test(t, func(*testing.T) {
		l.began = time.Now()
		l.rules = ledgertest.Engine(l.ledger(&process{life: l})).Rules()
		l.lead()
	})
	return l
}

func (l *life) ledger(p *process) *dedupe.Ledger {
	ledger, err := dedupe.NewLedger(p, dedupe.Config{OnAbandoned: l.mode, DownstreamMemory: dedupe.Forever})
	if err != nil {
		panic(err)
	}
	return ledger
}

// lead delivers the message until the operation is done, as a queue does.
func (l *life) lead() {
	for range 12 {
		l.deliver()
		if l.store.rec.State == store.StateCompleted {
			return
		}
		time.Sleep(l.rules.Lease + settle)
		l.reconcile()
	}
}

// deliver gives the message to a new process.
func (l *life) deliver() {
	if l.depth == 2 { // a third worker meets two that stand still; more would only repeat that
		return
	}
	l.depth++
	defer func() { l.depth-- }()
	l.workers++
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	p := &process{life: l, name: "worker " + strconv.Itoa(l.workers), end: cancel}
	ledger := l.ledger(p)
	req, err := ledgertest.Engine(ledger).Request(key, []byte(`{"amount":1}`))
	if err != nil {
		panic(err)
	}
	a, err := ledgertest.Engine(ledger).Claim(ctx, req)
	if err != nil || a.Outcome != rules.OutcomeClaimed {
		return
	}
	ledgertest.Run(ctx, a.Operation, func(ctx context.Context, op *dedupe.Operation) (store.Result, error) {
		return l.handle(ctx, p, op)
	})
}

var errTimeout = errors.New("time-out")

func (l *life) handle(ctx context.Context, p *process, op *dedupe.Operation) (store.Result, error) {
	step, err := op.Begin(ctx, "charge")
	if err != nil {
		return store.Result{}, err
	}
	if !p.reaches() {
		return store.Result{}, errCut
	}
	answers := 5 // the last one is not for a plain provider: nothing is promised there of a pause after the last check
	if l.psp == modelcheck.Plain {
		answers = 4
	}
	switch l.choice.pick(answers) {
	case 1:
		l.pay(p, step.Key())
		return store.Result{}, errTimeout
	case 2:
		return store.Result{}, errTimeout
	case 3:
		return store.Result{}, dedupe.NotCommitted(errors.New("try again"))
	case 4:
		p.standsStill(askedBefore)
	}
	if !l.pay(p, step.Key()) {
		return store.Result{}, dedupe.NotCommitted(errors.New("the key is void"))
	}
	return store.Result{Status: 200}, nil
}

// pay is false if the key is void.
func (l *life) pay(p *process, key string) bool {
	l.say(p, "pays")
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.void[key] {
		return false
	}
	if l.psp != modelcheck.Recognises || !l.known[key] {
		l.effects++
	}
	l.known[key] = true
	return true
}

// reconcile settles what is unknown by looking at the provider.
func (l *life) reconcile() {
	ctx := context.Background()
	ledger := l.ledger(&process{life: l, name: "reconciler", end: func() {}})
	c, err := engine.Take(ctx, ledgertest.Engine(ledger), key,
		engine.TakeOptions{Voids: l.psp == modelcheck.Voids})
	if err != nil || ledgertest.Engine(ledger).Now().Before(c.AskFrom(settle)) {
		return
	}
	if l.psp == modelcheck.Voids {
		for _, older := range c.Record.DownstreamKeys("charge")[1:] {
			l.void[older] = true
		}
	}
	to, result := store.StateReleased, (*store.Result)(nil)
	if l.effects > 0 {
		to, result = store.StateCompleted, &store.Result{Status: 200}
	}
	_, _ = c.Resolve(ctx, to, result, "looked") // a conflict is an answer that came too late
}
