package watermillguide_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/store/memory"
)

// This file runs the Watermill handler of docs/own-loop.md. It is here because this module already needs Watermill.
// CI builds no peer, so run it after a change, in proof/bench: GOWORK=off go test ./peers/watermillguide

// slowBank ignores keys. It pays each request, and its first answer is lost.
type slowBank struct{ paid map[string]int }

func (b *slowBank) refund(payload []byte) func(context.Context, *dedupe.Operation) (string, error) {
	return func(ctx context.Context, op *dedupe.Operation) (string, error) {
		return dedupe.Step(ctx, op, "refund", func(_ context.Context, key string) (string, error) {
			b.paid[key]++
			if b.paid[key] == 1 {
				return "", errors.New("timeout")
			}
			return "re_" + string(payload), nil
		})
	}
}

func (b *slowBank) find(_ context.Context, q reconcile.Question) (id string, found bool, err error) {
	return "re_1", b.paid[q.Key] > 0, nil
}

// deadLetters counts what is published to it.
type deadLetters struct{ count int }

func (d *deadLetters) Publish(_ string, messages ...*message.Message) error {
	d.count += len(messages)
	return nil
}

func (*deadLetters) Close() error { return nil }

func refundHandler(ledger *dedupe.Ledger, bank *slowBank, publisher message.Publisher) message.NoPublishHandlerFunc {
	refund, recovery := bank.refund, reconcile.LookUp(2*time.Minute, reconcile.Step("refund", bank.find))
	log := slog.New(slog.DiscardHandler)
	handle := func(m *message.Message) error {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(m.Context()), 30*time.Second)
		defer cancel()
		key := dedupe.Key{Operation: "refund", ID: m.Metadata.Get("Idempotency-Key")}
		reply, err := dedupe.Do(ctx, ledger, key, m.Payload, recovery, refund(m.Payload))
		switch reply.Next {
		case dedupe.NextDelete:
			return nil
		case dedupe.NextDeadLetter:
			log.Warn("dead letter", "err", err)
			return publisher.Publish("refunds.dead", m.Copy())
		case dedupe.NextRetry:
			select { // Watermill's nack has no delay, so wait here.
			case <-time.After(reply.RetryAfter):
			case <-m.Context().Done():
			}
		}
		return fmt.Errorf("refund: %w", err)
	}
	return handle
}

func TestWatermillHandlerPaysOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ledger, err := dedupe.NewLedger(memory.New(), dedupe.Config{Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		router, err := message.NewRouter(message.RouterConfig{}, watermill.NopLogger{})
		if err != nil {
			t.Fatal(err)
		}
		bank, dead := &slowBank{paid: map[string]int{}}, &deadLetters{}
		broker := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, watermill.NopLogger{})
		router.AddConsumerHandler("refund", "refunds", broker, refundHandler(ledger, bank, dead))
		stopped := make(chan error)
		go func() { stopped <- router.Run(t.Context()) }()
		<-router.Running()
		began := time.Now()

		for _, key := range []string{"order-17", "order-17", ""} { // Each Publish returns at the ack.
			m := message.NewMessage(watermill.NewUUID(), []byte("4200"))
			m.Metadata.Set("Idempotency-Key", key)
			if err := broker.Publish("refunds", m); err != nil {
				t.Fatal(err)
			}
		}
		if err := errors.Join(router.Close(), <-stopped); err != nil {
			t.Fatal(err)
		}

		payments := 0
		for _, n := range bank.paid {
			payments += n
		}
		if took := time.Since(began); took < 2*time.Minute {
			t.Errorf("the refund took %v of fake time, want it to wait for the finder", took)
		}
		if payments != 1 || dead.count != 1 {
			t.Errorf("got %d payments and %d dead letters, want 1 and the one without a key", payments, dead.count)
		}
	})
}
