package modelcheck_test

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/proof/modelcheck"
	"github.com/claimonce/claimonce/store"
)

// maxLatency is how long a reconciler waits: longer than any time-out here.
const maxLatency = time.Minute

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
		for _, s := range []script{oneStep, twoSteps, declinedTransfer} {
			troubles := ledgerTroubles
			if s != oneStep { // A payout has more calls, so each further trouble costs more.
				troubles--
			}
			runs := everyScript(troubles, func(c *chooser) bool {
				l := live(t, r.mode, r.psp, s, c)
				if rec := l.store.rec; !maps.Equal(l.effects, s.effects()) || rec.State != store.StateCompleted {
					t.Errorf("%s, %s, choices %v: the effects are %v, and the record says %v\n%s",
						r.name, s, c.script, l.effects, rec.State, l.log.String())
				}
				return !t.Failed()
			})
			basetest.ProofTable(t, fmt.Sprintf("%11d  lives of %s with the real ledger, %s: once each\n", runs, s, r.name))
		}
	}
}

// TestLedgerWithoutPromise shows that the search finds a second effect where docs/guarantees.md says "at least once".
func TestLedgerWithoutPromise(t *testing.T) {
	t.Parallel()
	twice := ""
	everyScript(1, func(c *chooser) bool {
		if l := live(t, store.Rerun, modelcheck.Plain, oneStep, c); l.effects[key.Operation] > 1 {
			twice = l.log.String()
		}
		return twice == ""
	})
	if twice == "" {
		t.Error("mode rerun had one effect with a provider that recognises no keys, whatever went wrong")
	}
	t.Log("\n" + twice)
}

func live(t *testing.T, mode store.Mode, psp modelcheck.Provider, s script, c *chooser) *life {
	t.Helper()
	l := &life{
		mode: mode, psp: psp, script: s, choice: c, store: &register{},
		known: map[string]bool{}, void: map[string]bool{}, effects: map[string]int{},
	}
	synctest.Test(t, func(*testing.T) {
		l.began = time.Now()
		l.rules = ledgertest.Engine(l.ledger(&process{life: l})).Rules()
		l.lead()
	})
	return l
}

func (l *life) ledger(p *process) *dedupe.Ledger {
	ledger, err := dedupe.NewLedger(p, dedupe.Config{Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		panic(err)
	}
	with, err := ledgertest.Engine(ledger).With(engine.NewRecovery(engine.Plan{Mode: l.mode}))
	if err != nil {
		panic(err)
	}
	return (*dedupe.Ledger)(with)
}

// lead delivers the message until the operation is done, as a queue does.
func (l *life) lead() {
	for range 12 {
		l.deliver()
		if l.store.rec.State == store.StateCompleted {
			return
		}
		time.Sleep(l.rules.Lease + maxLatency)
		l.reconcile()
		l.confirmDecline()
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
	req.Call = l.script == oneStep
	a, err := ledgertest.Engine(ledger).Claim(ctx, req)
	if err != nil || a.Outcome != rules.OutcomeClaimed {
		return
	}
	ledgertest.Run(ctx, a.Operation, func(ctx context.Context, op *dedupe.Operation) (store.Result, error) {
		return store.Result{Status: 200}, l.handle(ctx, p, op)
	})
}
