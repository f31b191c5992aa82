package consumer_test

import (
	"context"
	"strconv"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

// takeBankDown makes every call and search fail for d, and sends one payment a second meanwhile.
func (e *searchLagEnv) takeBankDown(d time.Duration) {
	end := time.Now().Add(d)
	bankErr := func() error { return map[bool]error{true: errPlain}[time.Now().Before(end)] }
	e.failWhile(func(int64) error { return bankErr() })
	e.cfg.Recovery = reconcile.Lookup(2*time.Minute, func(context.Context, reconcile.Query) (string, bool, error) {
		return "", false, bankErr()
	})
	for i := range int(d / time.Second) {
		time.AfterFunc(time.Duration(i)*time.Second, func() { e.sendOne(strconv.Itoa(i), "") })
	}
}

func TestShortOutageDelaysOnlyTwoPayments(t *testing.T) {
	t.Parallel()
	withSearchLag(t, 100, func(e *searchLagEnv) {
		e.takeBankDown(30 * time.Second)
		_, stop := e.start(e.cfg)
		defer stop()
		elapse(90 * time.Second)
		e.want(30, 2, 0)
		wantLines(t, &e.log, "alert=", 0)
	})
}

func TestBatchWithholdsAPaymentOnlyIfItHasReceivesToSpare(t *testing.T) {
	t.Parallel()
	for limit, wantCalls := range map[int]int64{5: 10, 100: 2} {
		withSearchLag(t, limit, func(e *searchLagEnv) {
			e.takeBankDown(10 * time.Second)
			e.cfg.Operation, e.cfg.Store = refundKey.Operation, e.records
			c, err := consumer.New(e.cfg)
			basetest.Must(t, err)
			for range 10 {
				elapse(time.Second / 2)
				messages, _, _ := e.source.TakeVisible(1)
				_, err := c.HandleBatch(e.t.Context(), messages)
				basetest.Must(t, err)
				elapse(time.Second / 2)
			}
			e.want(wantCalls, 10, 0)
		})
	}
}

// A shutdown would use the last receive of a payment that the worker had withheld.
func TestWorkerWithholdsAPaymentOnlyIfItHasTwoMoreReceives(t *testing.T) {
	t.Parallel()
	for limit, wantCalls := range map[int]int64{2: 20, 3: 2} {
		withSearchLag(t, limit, func(e *searchLagEnv) {
			e.takeBankDown(30 * time.Second)
			e.runFor(19*time.Second + time.Second/2)
			basetest.WantEqual(t, "calls", e.calls.Load(), wantCalls)
		})
	}
}
