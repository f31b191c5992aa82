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
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/provider"
	"github.com/claimonce/claimonce/dedupe/reconcile"
)

// withOuterContext makes a handler whose step pays with the handler's context. It may first fetch a token with its own.
func withOuterContext(fetchesToken bool) handlerOf {
	return func(ctx context.Context, op *dedupe.Operation, s *shop) error {
		_, err := dedupe.Step(ctx, op, "pay", func(stepCtx context.Context, key string) (string, error) {
			if fetchesToken {
				if err := s.request(provider.ReadOnly(stepCtx), func() {}); err != nil {
					return "", err
				}
			}
			return s.call(ctx, "pay", key)
		})
		return err
	}
}

func TestEveryCrashFindsARequestWithTheHandlersContext(t *testing.T) {
	t.Parallel()
	withoutKeys := slices.Concat(withFinders, atMostOnce)
	try(t, map[string]trial{
		"in a step": {
			under: withoutKeys, kind: overHTTP, handler: withOuterContext(false), want: "pay", failsIn: atOnce,
		},
		"after a token": {
			under: withoutKeys, kind: overHTTP2, handler: withOuterContext(true), want: "pay", failsIn: atOnce,
		},
		"harmless with a key": {under: withKeys, kind: overHTTP, handler: withOuterContext(false), want: "pay"},
		"harmless with a finder that relies on the key": {
			under: sameKey, kind: overHTTP, handler: withOuterContext(false), want: "pay",
			change: func(cfg *consumer.Config, _ *shop) {
				cfg.Recovery = reconcile.LookUp(time.Minute, reconcile.SameKey("pay", dedupe.Forever))
			},
		},
		"harmless reads before a step and in it": {
			under: withoutKeys, kind: overHTTP, want: "pay",
			handler: func(ctx context.Context, op *dedupe.Operation, s *shop) error {
				if err := s.request(ctx, func() {}); err != nil {
					return err
				}
				return paying(func(ctx context.Context, key string, s *shop) (string, error) {
					err := s.request(provider.ReadOnly(ctx), func() {})
					if err == nil {
						s.enter("pay", key) // The effect needs no HTTP.
					}
					return "id", err
				})(ctx, op, s)
			},
		},
	})
}

func TestARequestWithTheHandlersContextIsExplained(t *testing.T) {
	t.Parallel()
	w, reported := consumertest.New(t), &fatal{TB: t}
	w.ReportTo(reported)
	cfg := trial{handler: withOuterContext(false)}.config(&shop{t: t, kind: overHTTP}, "LookUp")
	var run sync.WaitGroup // The failure ends the goroutine.
	run.Go(func() { w.Run(cfg, payout) })
	run.Wait()
	for _, want := range []string{"the step pay", "use the context that the step's function gets"} {
		if !strings.Contains(reported.why, want) {
			t.Errorf("got %q, want %q in it", reported.why, want)
		}
	}
}
