package consumertest_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe/reconcile"
)

// Users' tests run in real time, so a crashed worker must not sleep through its retry delays. The handler simulates a
// lost response so that the crash points around the lookup are covered too.
func TestSimulatedCrashesAddNoDelay(t *testing.T) {
	t.Parallel()
	cfg := consumer.Config{
		Operation: "refund",
		Handler: consumer.Call(func(context.Context, string, int) (string, error) {
			return "", context.DeadlineExceeded
		}),
		Recovery: reconcile.Lookup(time.Minute, func(_ context.Context, q reconcile.Query) (string, bool, error) {
			return "re_1", q.OperationKey.ID == "order-17", nil
		}),
	}
	consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
		synctest.Test(t, func(t *testing.T) {
			w.ReportTo(t)
			start := time.Now()
			status := w.Run(cfg, consumertest.Message("order-17", 4200))
			if waited := time.Since(start); status != consumertest.Completed || waited > 0 {
				t.Errorf("got %s after %s, want completed with no delay", status, waited)
			}
		})
	})
}
