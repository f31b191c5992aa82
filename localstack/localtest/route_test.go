//go:build long

package localtest_test

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/localstack/localtest"
)

func counting(operation string, runs *atomic.Int32) consumer.Route {
	job := consumer.Job(func(context.Context, int) error {
		runs.Add(1)
		return nil
	})
	return consumer.Route{Operation: operation, Handler: job, Recovery: dedupe.AtLeastOnce()}
}

func TestRunWorksOffEachRoute(t *testing.T) {
	t.Parallel()
	var mails, invoices atomic.Int32
	stack := localtest.New(t)
	for _, name := range []string{"mail", "invoice", "mail"} {
		stack.Send(consumertest.MessageOfType(name, "order-17", 1))
	}
	stack.Send(consumertest.Message("order-17", 1))
	stack.Run(consumer.Config{Routes: []consumer.Route{counting("mail", &mails), counting("invoice", &invoices)}})
	if mails.Load() != 1 || invoices.Load() != 1 {
		t.Errorf("got %d mails and %d invoices, want one of each", mails.Load(), invoices.Load())
	}
	if dead := stack.DeadLetters(); len(dead) != 1 || dead[0].DeadFor != deadletter.UnknownOperation {
		t.Errorf("got the dead letters %+v, want only the message without a type", dead)
	}
}

func TestUnknownTypeFailsTheTestAndIsNamed(t *testing.T) {
	t.Parallel()
	f := &fatal{TB: t}
	var run sync.WaitGroup // The failure ends the goroutine.
	run.Go(func() {
		stack := localtest.New(f)
		stack.Send(consumertest.MessageOfType("typo", "order-17", 1))
		stack.Run(consumer.Config{Routes: []consumer.Route{counting("mail", new(atomic.Int32))}})
	})
	run.Wait()
	if !strings.Contains(f.why, `"typo"`) {
		t.Errorf("got the failure %q, want the type named", f.why)
	}
}
