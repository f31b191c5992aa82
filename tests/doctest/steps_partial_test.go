package doctest_test

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/adapters/memqueue"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/ops/admin"
	"github.com/claimonce/claimonce/store/memstore"
)

// These tests cover payouts that stop partway, leaving the customer's money on hold. Such payouts must stay visible to
// operators, even after a deploy or after the deduplication window has passed.

const longerThanPayoutWindow = 60 * 24 * time.Hour

// twoStepPayouts reserves money and then transfers it. The transfer fails for as long as bankErr is set.
type twoStepPayouts struct {
	queue            *memqueue.Queue
	cfg              consumer.Config
	bankErr          error
	holds, transfers atomic.Int32
}

func newTwoStepPayouts(bankErr error) *twoStepPayouts {
	p := &twoStepPayouts{bankErr: bankErr, queue: memqueue.New(memqueue.Config{VisibilityTimeout: 2 * time.Hour})}
	find := func(context.Context, reconcile.Query) (string, bool, error) { return "", false, errors.ErrUnsupported }
	p.cfg = consumer.Config{
		Operation: "payout", Store: memstore.New(), Handler: consumer.JSON(p.handle), MaxAttempts: 10,
		Recovery: reconcile.Lookup(time.Minute, reconcile.Step("reserve", find), reconcile.Step("transfer", find)),
	}
	p.cfg.Reconciler.ScanInterval = reconcile.NeverScan
	return p
}

func (p *twoStepPayouts) handle(ctx context.Context, op *dedupe.Operation, _ struct{ Cents int }) (string, error) {
	_, err := dedupe.Step(ctx, op, "reserve", func(_ context.Context, key string) (string, error) {
		p.holds.Add(1)
		return key, nil
	})
	if err != nil {
		return "", err
	}
	return dedupe.Step(ctx, op, "transfer", func(_ context.Context, key string) (string, error) {
		if p.bankErr != nil {
			return "", p.bankErr
		}
		p.transfers.Add(1)
		return key, nil
	})
}

func (p *twoStepPayouts) send(key string, createdAt time.Time) {
	p.queue.Send(memqueue.Message{Body: []byte(`{"cents":100}`), Attributes: map[string]string{
		"Idempotency-Key": key, "Operation-Created-At": createdAt.Format(time.RFC3339),
	}})
}

func (p *twoStepPayouts) runFor(t *testing.T, d time.Duration) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	p.cfg.Source = p.queue.Source()
	if err := consumer.Run(ctx, p.cfg); err != nil {
		t.Fatal(err)
	}
}

// wantListed checks the number of operations that an operator sees on the attention list.
func (p *twoStepPayouts) wantListed(t *testing.T, want int) {
	t.Helper()
	client, err := dedupe.NewClient(p.cfg.Store, dedupe.Config{})
	if err != nil {
		t.Fatal(err)
	}
	found, _, err := (&admin.Client{Dedupe: client}).List(t.Context(), admin.Filter{})
	if err != nil || len(found) != want {
		t.Fatalf("got %d listed records and %v, want %d", len(found), err, want)
	}
}

// The operation that should settle or release the hold runs out of attempts before it reaches its first step.
func TestUnsettledHoldStaysOnAttentionList(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newTwoStepPayouts(nil)
		p.cfg.Handler = consumer.JSON(func(context.Context, *dedupe.Operation, any) (string, error) {
			return "", dedupe.NotCommitted(errors.New("the transfer is pending"))
		})
		p.send("p-1", time.Now())
		p.runFor(t, 4*time.Hour)
		p.wantListed(t, 1)
		<-time.After(longerThanPayoutWindow)
		p.wantListed(t, 1)
	})
}

func TestPartialPayoutResumesAfterWindowExpires(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newTwoStepPayouts(dedupe.NotCommitted(errors.New("409")))
		createdAt := time.Now()
		p.send("p-1", createdAt)
		p.runFor(t, 4*time.Hour)
		<-time.After(longerThanPayoutWindow)
		p.wantListed(t, 1)

		p.bankErr = nil
		p.send("p-1", createdAt)
		p.runFor(t, time.Minute)
		p.wantListed(t, 0)
		if p.holds.Load() != 1 || p.transfers.Load() != 1 {
			t.Errorf("got %d holds and %d transfers, want one of each", p.holds.Load(), p.transfers.Load())
		}
	})
}

// A deploy changes the body type, so the message of a partially completed payout no longer decodes. The dead letter
// must mention the completed step, so that an operator doesn't resend the payout under a new key.
func TestMalformedDeadLetterReportsPartialPayout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newTwoStepPayouts(dedupe.Unavailable(errors.New("429")))
		p.send("p-1", time.Now())
		p.runFor(t, time.Minute)

		type centsAsText struct{ Cents string }
		p.cfg.Handler = consumer.JSON(func(context.Context, *dedupe.Operation, centsAsText) (string, error) {
			return "", nil
		})
		p.runFor(t, time.Minute)
		dead := p.queue.DeadLetters()
		if len(dead) != 1 || !strings.Contains(dead[0].Settlement.Detail, "partial (completed steps: reserve)") {
			t.Errorf("got %+v, want one dead letter that names the completed step", dead)
		}
	})
}

func TestMaxPartialLimitsHoldsDuringBankOutage(t *testing.T) {
	t.Parallel()
	for _, outage := range []time.Duration{time.Minute, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			p := newTwoStepPayouts(dedupe.Unavailable(errors.New("the bank is down")))
			cfg := &p.cfg
			cfg.MaxPartial = 50
			for i := range 400 {
				p.send(strconv.Itoa(i), time.Now())
			}
			p.runFor(t, outage)
			const maxHolds = 50 + 16 // MaxPartial plus the handlers that were already running
			if got := p.holds.Load(); got == 0 || got > maxHolds || len(p.queue.DeadLetters()) > 0 {
				t.Errorf("after %s: got %d holds and %d dead letters, want 1 to %d and none",
					outage, got, len(p.queue.DeadLetters()), maxHolds)
			}
		})
	}
}

// The handler must run again even if a lookup confirms its last step. If the lookup completed the operation by itself,
// the handler's outbox message would never be sent.
func TestOutboxMessageSurvivesCrashAfterLastStep(t *testing.T) {
	t.Parallel()
	consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
		transfers := map[string]int{}
		find := func(_ context.Context, q reconcile.Query) (string, bool, error) {
			return q.DownstreamKey, transfers[q.DownstreamKey] > 0, nil
		}
		// A key taken from the body may contain characters that aren't allowed in a key attribute.
		cfg := consumer.Config{Operation: "payout", Key: consumer.KeyField("/order", "/line")}
		cfg.Recovery = reconcile.Lookup(time.Minute, reconcile.Step("transfer", find))
		cfg.Handler = consumer.JSON(func(ctx context.Context, op *dedupe.Operation, _ any) (string, error) {
			id, err := dedupe.Step(ctx, op, "transfer", func(_ context.Context, key string) (string, error) {
				transfers[key]++
				return key, nil
			})
			if err != nil {
				return "", err
			}
			receipt := dedupe.OutboxMessage{To: "receipts", Key: consumer.KeyFromContext(ctx).ID, Body: []byte(id)}
			return id, outbox.Send(ctx, op, receipt)
		})
		end := w.Run(cfg, consumertest.Message("", `{"order":"ann/17","line":1}`))
		sent := w.Outcomes[0].Sent
		if end != consumertest.Completed || len(sent) != 1 || transfers[string(sent[0].Body)] != 1 {
			t.Errorf("got %s with transfers %v and %d messages, want completed with 1 each", end, transfers, len(sent))
		}
	})
}
