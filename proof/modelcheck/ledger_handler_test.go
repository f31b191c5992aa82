package modelcheck_test

import (
	"context"
	"errors"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/proof/modelcheck"
	"github.com/claimonce/claimonce/store"
)

// A script says which steps the real ledger's handler has, and how the bank answers.
type script string

const (
	oneStep          script = "a Call"
	twoSteps         script = "a payout"
	declinedTransfer script = "a declined payout"
)

// effects returns how often each step must take effect.
func (s script) effects() map[string]int {
	return map[script]map[string]int{
		oneStep:          {key.Operation: 1},
		twoSteps:         {"reserve": 1, "transfer": 1},
		declinedTransfer: {"reserve": 1, "release": 1},
	}[s]
}

func (l *life) handle(ctx context.Context, p *process, op *dedupe.Operation) error {
	step := func(name string) error {
		_, err := dedupe.Step(ctx, op, name, func(_ context.Context, key string) (string, error) {
			return "id", l.request(p, name, key)
		})
		return err
	}
	if l.script == oneStep {
		return step(key.Operation)
	}
	if err := step("reserve"); err != nil {
		return err
	}
	if err := step("transfer"); !errors.Is(err, dedupe.ErrDeclined) {
		return err
	}
	return step("release")
}

var errTimeout = errors.New("time-out")

func (l *life) request(p *process, step, key string) error {
	if !p.reaches() {
		return errCut
	}
	answers := 5 // the last one is not for a plain provider: nothing is promised there of a pause after the last check
	if l.psp == modelcheck.Plain {
		answers = 4
	}
	switch l.choice.pick(answers) {
	case 1:
		_ = l.pay(p, step, key)
		return errTimeout
	case 2:
		return errTimeout
	case 3:
		return dedupe.NotCommitted(errors.New("try again"))
	case 4:
		p.standsStill(askedBefore)
	}
	return l.pay(p, step, key)
}

func (l *life) pay(p *process, step, key string) error {
	l.say(p, "requests "+step)
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.void[key]:
		return dedupe.NotCommitted(errors.New("the key is void"))
	case l.script == declinedTransfer && step == "transfer":
		return dedupe.Permanent(errors.New("the account is closed"))
	case l.psp != modelcheck.Recognises || !l.known[key]:
		l.effects[step]++
	}
	l.known[key] = true
	return nil
}

// reconcile resolves an unknown record by looking at the provider.
func (l *life) reconcile() {
	ctx := context.Background()
	ledger := ledgertest.Engine(l.ledger(&process{life: l, name: "reconciler", end: func() {}}))
	c, err := engine.Take(ctx, ledger, key, engine.TakeOptions{Voids: l.psp == modelcheck.Voids})
	if err != nil || ledger.Now().Before(c.Record.AskFrom(maxLatency)) {
		return
	}
	mark, _ := c.Record.Interrupted()
	if l.psp == modelcheck.Voids {
		for _, older := range c.Record.DownstreamKeys(mark.Step)[1:] {
			l.void[older] = true
		}
	}
	answer := rules.Resolve{To: store.StateRetryable, Reason: "looked", Happened: l.effects[mark.Step] > 0}
	if answer.Happened && rules.IsCall(&c.Record) {
		answer = rules.Resolve{To: store.StateCompleted, Result: &store.Result{Status: 200}}
	}
	_, _ = c.Resolve(ctx, answer) // a conflict is an answer that came too late
}

// confirmDecline is the person who decides if the bank has refused a step after a doubt.
func (l *life) confirmDecline() {
	ctx := context.Background()
	rec, _ := l.store.Load(ctx, key)
	if mark, _ := rec.Interrupted(); mark.Text != "" {
		ledger := ledgertest.Engine(l.ledger(&process{life: l, name: "operator", end: func() {}}))
		_, _ = ledger.Apply(ctx, rec, rules.Resolve{To: store.StateRetryable, Operator: "ann", Reason: "looked"})
	}
}
