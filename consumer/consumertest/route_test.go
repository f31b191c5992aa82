package consumertest_test

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
)

// call makes the route of a Call. Its finder, if the recovery has one, knows only this bank.
func (b *fakeBank) call(operation string, recovery func(reconcile.FindFunc) dedupe.Recovery) consumer.Route {
	pay := func(ctx context.Context, key string, _ Payout) (string, error) {
		return b.effect(&b.Transfers)(ctx, key)
	}
	return consumer.Route{Operation: operation, Handler: consumer.Call(pay), Recovery: recovery(b.finder(&b.Transfers))}
}

func asking(find reconcile.FindFunc) dedupe.Recovery { return reconcile.LookUp(time.Minute, find) }

func TestEachRouteSurvivesEveryCrashWithItsOwnRecovery(t *testing.T) {
	t.Parallel()
	consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
		cards, refunds, payouts := &fakeBank{knowsKeys: true}, &fakeBank{}, &fakeBank{}
		cfg := consumer.Config{Routes: []consumer.Route{
			cards.call("charge", func(reconcile.FindFunc) dedupe.Recovery { return dedupe.SameKey(time.Hour) }),
			refunds.call("refund", asking),
			{Operation: "payout", Handler: config(payouts).Handler, Recovery: config(payouts).Recovery},
		}}
		for _, route := range cfg.Routes {
			m := consumertest.MessageOfType(route.Operation, "p-1", Payout{ID: "p-1"})
			if end := w.Run(cfg, m, m); end != consumertest.Completed {
				t.Errorf("the %s is %s, want completed", route.Operation, end)
			}
		}
		got := []int{cards.Transfers, refunds.Transfers, payouts.Holds, payouts.Transfers}
		if !slices.Equal(got, []int{1, 1, 1, 1}) {
			t.Errorf("got the effects %v, want each once", got)
		}
	})
}

func TestFinderOfALaterRouteIsAskedAboutAKeyThatWasNeverSent(t *testing.T) {
	t.Parallel()
	var asked []string
	consumertest.EveryCrash(t, func(_ *testing.T, w *consumertest.Worker) {
		noting := func(find reconcile.FindFunc) dedupe.Recovery {
			return asking(func(ctx context.Context, q reconcile.Question) (string, bool, error) {
				asked = append(asked, q.Operation.ID)
				return find(ctx, q)
			})
		}
		routes := []consumer.Route{new(fakeBank).call("charge", asking), new(fakeBank).call("refund", noting)}
		w.Run(consumer.Config{Routes: routes}, consumertest.MessageOfType("refund", "p-1", Payout{}))
	})
	if !slices.Contains(asked, "never-sent") {
		t.Errorf("the finder was asked about %q, want a key that was never sent among them", asked)
	}
}

func TestRequestWithTheHandlersContextIsJudgedByItsOwnRoute(t *testing.T) {
	t.Parallel()
	for operation, fails := range map[string]bool{"keyed": false, "unprotected": true} {
		w, reported := consumertest.New(t), &fatal{TB: t}
		w.ReportTo(reported)
		handler := trial{handler: withOuterContext(false)}.config(&shop{t: t, kind: overHTTP}, "LookUp").Handler
		cfg := consumer.Config{Routes: []consumer.Route{
			{Operation: "keyed", Handler: handler, Recovery: dedupe.SameKey(time.Hour)},
			{Operation: "unprotected", Handler: handler, Recovery: dedupe.AtMostOnce()},
		}}
		var run sync.WaitGroup // The failure ends the goroutine.
		run.Go(func() { w.Run(cfg, consumertest.MessageOfType(operation, "p-1", Payout{})) })
		run.Wait()
		if strings.Contains(reported.why, "the handler's context") != fails {
			t.Errorf("%s: got the failure %q, want one: %t", operation, reported.why, fails)
		}
	}
}

func TestTypeWithoutARouteEndsAsADeadLetter(t *testing.T) {
	t.Parallel()
	bank := &fakeBank{}
	withRoutes := consumer.Config{Routes: []consumer.Route{bank.call("refund", asking), bank.call("charge", asking)}}
	for _, cfg := range []consumer.Config{withRoutes, config(bank)} {
		w := consumertest.New(t)
		end := w.Run(cfg, consumertest.MessageOfType("typo", "p-1", Payout{}))
		o := w.Outcomes[0]
		if end != consumertest.DeadLettered || o.Reason != deadletter.UnknownOperation || o.Runs > 0 {
			t.Errorf("got %+v, want a dead letter of an unknown operation", o)
		}
	}
}
