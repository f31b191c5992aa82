package doctest_test

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/store/memstore"
)

// This file tests the move from a Kafka loop to a worker in docs/own-loop.md.

// A flakyBank loses the first request for the refund "lost", and the first response for "unanswered".
type flakyBank struct {
	mu          sync.Mutex
	asked, paid []string
}

func (b *flakyBank) refund(ctx context.Context, op *dedupe.Operation) (string, error) {
	return dedupe.Step(ctx, op, "refund", func(context.Context, string) (string, error) {
		b.mu.Lock()
		defer b.mu.Unlock()
		id := op.Key().ID
		isFirst := !slices.Contains(b.asked, id)
		b.asked = append(b.asked, id)
		if !isFirst || id != "lost" {
			b.paid = append(b.paid, id)
		}
		if isFirst && (id == "lost" || id == "unanswered") {
			return "", errors.New("status 503")
		}
		return id, nil
	})
}

func (b *flakyBank) payments() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Sorted(slices.Values(b.paid))
}

func (b *flakyBank) find(_ context.Context, q reconcile.Query) (id string, found bool, err error) {
	return q.OperationKey.ID, slices.Contains(b.payments(), q.OperationKey.ID), nil
}

func TestWorkerFinishesALoopsPaymentsOnceAndKeepsOtherKeysMoving(t *testing.T) {
	t.Parallel()
	onCluster(t, func(t *testing.T, k *cluster) {
		bank, table := &flakyBank{}, memstore.New()
		recovery := reconcile.Lookup(2*time.Minute, bank.find)
		loop, err := dedupe.NewClient(table, dedupe.Config{ReconcileGroup: "refund-loop"})
		basetest.Must(t, err)
		for _, id := range []string{"done", "unanswered", "lost", "new"} {
			body := []byte(`{"id":"` + id + `"}`)
			record := &kgo.Record{Topic: "returns", Key: []byte(id), Value: body}
			basetest.Must(t, k.client.ProduceSync(t.Context(), record).FirstErr())
			if id != "new" { // The loop stops before it commits any of them.
				_, _ = dedupe.Do(t.Context(), loop, dedupe.Key{Operation: "refund", ID: id}, body, recovery, bank.refund)
			}
		}

		k.cfg.Retry = ""
		ctx, stop := context.WithCancel(t.Context())
		var worker sync.WaitGroup
		defer worker.Wait()
		defer stop()
		worker.Go(func() {
			err := consumer.Run(ctx, consumer.Config{
				Operation: "refund", Key: consumer.KeyField("/id"), Source: kafka.Topic("returns", k.cfg), Store: table,
				Recovery: recovery, Dedupe: dedupe.Config{ReconcileGroup: "refund-loop"},
				Logger: slog.New(slog.DiscardHandler),
				Handler: consumer.JSON(func(ctx context.Context, op *dedupe.Operation, _ any) (string, error) {
					return bank.refund(ctx, op)
				}),
			})
			if err != nil {
				t.Error(err)
			}
		})
		time.Sleep(time.Minute)
		if got, want := bank.payments(), []string{"done", "new", "unanswered"}; !slices.Equal(got, want) {
			t.Errorf("after a minute: got payments %q, want %q", got, want)
		}
		time.Sleep(70 * time.Minute)
		if got, want := bank.payments(), []string{"done", "lost", "new", "unanswered"}; !slices.Equal(got, want) {
			t.Errorf("after the wait: got payments %q, want %q", got, want)
		}
	})
}
