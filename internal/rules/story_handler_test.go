package rules_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
)

// handle is a handler that waits for orders. It ignores its context, as a handler in a blocking call does.
func (p *worker) handle(run *handlerRun, say func(string, ...any)) ledgertest.Handler {
	return func(ctx context.Context, op *dedupe.Operation) (store.Result, error) {
		stop := context.AfterFunc(ctx, func() {
			if !run.over.Load() {
				say("the handler is told to stop: %v", context.Cause(ctx))
			}
		})
		defer stop()
		_, err := p.obey(context.WithoutCancel(ctx), run, op)
		run.over.Store(true)
		if err != nil {
			return store.Result{}, err
		}
		return store.Result{Status: 200}, nil
	}
}

// tell gives the handler an order.
func (p *worker) tell(verb string, args []string) {
	select {
	case p.run.orders <- append([]string{verb}, args...):
	default:
		p.say("no handler waits to be told: %s", verb)
	}
}

// obey follows orders, in the handler or in a step. "end" ends a step. "return" ends the step and the handler.
func (p *worker) obey(ctx context.Context, run *handlerRun, op *dedupe.Operation) (returns bool, _ error) {
	for order := range run.orders {
		switch order[0] {
		case "begin":
			if returns, err := p.step(ctx, run, op, order[1]); returns {
				return true, err
			}
		case "pay":
			p.say("%s", p.world.provider.pay(run.key))
		default:
			return order[0] == "return", errorNamed(order[1])
		}
	}
	runtime.Goexit() // crashed
	panic("unreachable")
}

func (p *worker) step(ctx context.Context, run *handlerRun, op *dedupe.Operation, name string) (returns bool, _ error) {
	began := false
	id, err := dedupe.Step(ctx, op, name, func(ctx context.Context, key string) (_ string, err error) {
		began, run.key = true, key
		p.world.call(key, fmt.Sprintf("key %d", p.world.keyNumber()))
		p.say("may perform %s under %s", name, p.world.name(key, "?"))
		returns, err = p.obey(ctx, run, op)
		return "id", err
	})
	switch {
	case began:
	case err == nil:
		p.say("%s is finished already: %s", name, id)
	default:
		p.say("begin: %s", result(err, ""))
	}
	return returns, err
}

func errorNamed(name string) error {
	err := errors.New("boom")
	switch name {
	case "ok":
		return nil
	case "error":
		return err
	case "not-committed":
		return dedupe.NotCommitted(err)
	case "permanent":
		return dedupe.Permanent(err)
	case "unknown":
		return dedupe.Unknown(err)
	}
	return fmt.Errorf("no such return: %s", name)
}
