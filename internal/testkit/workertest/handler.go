package workertest

import (
	"context"
	"strings"
	"sync"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/internal/testkit/psp"
)

// A Handler is what a rig runs for each message.
type Handler = func(context.Context, *dedupe.Operation, Order) (string, error)

// Takes returns a handler that succeeds after d, unless its context ends first.
func Takes(d time.Duration) Handler {
	return func(ctx context.Context, _ *dedupe.Operation, _ Order) (string, error) { return "done", Wait(ctx, d) }
}

// Blocks returns a handler that ignores its context, and succeeds after d.
func Blocks(d time.Duration) Handler {
	return func(context.Context, *dedupe.Operation, Order) (string, error) {
		Elapse(d)
		return "done", nil
	}
}

// Fails returns a handler that always returns err.
func Fails(err error) Handler {
	return func(context.Context, *dedupe.Operation, Order) (string, error) { return "", err }
}

// InStep returns a handler that runs h as its only step, "pay".
func InStep(h Handler) Handler {
	return func(ctx context.Context, op *dedupe.Operation, o Order) (string, error) {
		return dedupe.Step(ctx, op, "pay", func(ctx context.Context, _ string) (string, error) { return h(ctx, op, o) })
	}
}

// Outage is a provider that refuses every call for a time, and calls for keys that begin with "bad" for ever.
type Outage struct {
	r     *Rig
	until time.Time

	mu      sync.Mutex
	refused int
	Paid    []string
}

// Outage makes the handler call a provider that is down for a time.
func (r *Rig) Outage(lasts time.Duration) *Outage {
	o := &Outage{r: r, until: time.Now().Add(lasts)}
	r.Config.Recovery = ledgertest.Marked()
	r.Config.Ledger.AttemptBound = 0 // the default, in place of the rig's
	pay := func(op *dedupe.Operation) (string, error) {
		o.mu.Lock()
		defer o.mu.Unlock()
		if time.Now().Before(o.until) || strings.HasPrefix(op.Key().ID, "bad") {
			o.refused++
			return "", dedupe.Unavailable(ErrPlain)
		}
		if op.Attempt() != 1 {
			r.T.Errorf("%s is paid in attempt %d, want 1", op.Key().ID, op.Attempt())
		}
		o.Paid = append(o.Paid, op.Key().ID)
		return "done", nil
	}
	r.Handle = func(ctx context.Context, op *dedupe.Operation, _ Order) (string, error) {
		return dedupe.Step(ctx, op, "pay", func(context.Context, string) (string, error) { return pay(op) })
	}
	return o
}

// WantRecovery waits for the end of the outage. Work must go on within 15 s, and be done soon after.
func (o *Outage) WantRecovery(payments, mostCalls int) {
	o.r.T.Helper()
	Elapse(time.Until(o.until) + 15*time.Second)
	if paid, _ := o.Counts(); paid == 0 {
		o.r.T.Error("nothing is paid 15 s after the outage")
	}
	Elapse(time.Minute)
	if paid, refused := o.Counts(); paid != payments || refused > mostCalls {
		o.r.T.Errorf("got %d payments after %d refused calls, want %d after at most %d",
			paid, refused, payments, mostCalls)
	}
}

// Counts returns the numbers of payments and of refused calls.
func (o *Outage) Counts() (paid, refused int) {
	synctest.Wait()
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.Paid), o.refused
}

// LongStopTimeout is how long a stopping worker tries to write an outcome while calls fail at random.
// In the usual five seconds all tries may fail, and the next worker would rightly repeat the work.
const LongStopTimeout = time.Minute

// A World counts the effects of a handler that fails at random.
type World struct {
	Dice    *Dice
	Effects psp.Provider // A payment's reference is its operation's id.
}

// Handle takes a random time. It may fail or panic before its effect.
func (w *World) Handle(ctx context.Context, op *dedupe.Operation, _ Order) (string, error) {
	if err := Wait(ctx, w.Dice.UpTo(15*time.Second)); err != nil {
		return "", err // nothing has happened yet
	}
	if w.Dice.Roll(0.2) {
		return "", ErrPlain
	}
	if w.Dice.Roll(0.1) {
		panic("at random")
	}
	_, err := w.Effects.Pay("", op.Key().ID)
	return "done", err
}

// LookUp makes the worker ask find about the step of [InStep], 30 s after a lease has ended.
func (r *Rig) LookUp(find reconcile.FindFunc) {
	r.Config.Recovery = reconcile.LookUp(10*time.Second, reconcile.Step("pay", find)) // SkewMargin adds 20 s.
	ledgertest.Tuning(&r.Config.Ledger).ScanSegments = 2                              // The table is small.
}

// Finds returns a finder that always gives the same answer.
func Finds(found bool, err error) reconcile.FindFunc {
	return func(context.Context, reconcile.Question) (string, bool, error) { return "found", found, err }
}
