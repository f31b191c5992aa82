package watermillguide_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/store/memstore"
)

// This file tests the Watermill handler that examples/kafkaloop/README.md links to; see addHandler. It lives in the
// benchmark module because that module already depends on Watermill.

// slowBank is a fake provider that does not deduplicate. It pays on every request, and the first response for each key
// is lost.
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

func (b *slowBank) find(_ context.Context, q reconcile.Query) (id string, found bool, err error) {
	return "re_1", b.paid[q.DownstreamKey] > 0, nil
}

// deadLetters is a publisher that records the Reason metadata of each message.
type deadLetters struct{ reasons []string }

func (d *deadLetters) Publish(_ string, messages ...*message.Message) error {
	for _, m := range messages {
		d.reasons = append(d.reasons, m.Metadata.Get("Reason"))
	}
	return nil
}

func (*deadLetters) Close() error { return nil }

func addHandler(
	router *message.Router, subscriber message.Subscriber, publisher message.Publisher,
	client *dedupe.Client, bank *slowBank,
) {
	refund := bank.refund
	recovery := reconcile.Lookup(2*time.Minute, reconcile.Step("refund", bank.find))
	handle := func(m *message.Message) error {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(m.Context()), 30*time.Second)
		defer cancel()
		key := dedupe.Key{Operation: "refund", ID: m.Metadata.Get("Idempotency-Key")}
		reply, err := dedupe.Do(ctx, client, key, m.Payload, recovery, refund(m.Payload))
		switch reply.Action {
		case dedupe.ActionAck:
			return nil
		case dedupe.ActionDeadLetter:
			m.Metadata.Set("Reason", err.Error())
			return publisher.Publish("refunds.dead", m.Copy())
		}
		return fmt.Errorf("refund: %w", err)
	}
	retry := middleware.Retry{MaxRetries: 10, InitialInterval: time.Minute, Multiplier: 2, MaxInterval: time.Hour}
	router.AddConsumerHandler("refund", "refunds", subscriber, handle).AddMiddleware(retry.Middleware)
}

func TestWatermillHandlerPaysOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		client, err := dedupe.NewClient(memstore.New(), dedupe.Config{Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		router, err := message.NewRouter(message.RouterConfig{}, watermill.NopLogger{})
		if err != nil {
			t.Fatal(err)
		}
		deliveries := 0
		router.AddMiddleware(func(next message.HandlerFunc) message.HandlerFunc {
			return func(m *message.Message) ([]*message.Message, error) {
				deliveries++
				if deliveries > 3 { // Break the redelivery loop, which would keep the fake clock from advancing.
					t.Error("a message was nacked and redelivered immediately")
					return nil, nil
				}
				return next(m)
			}
		})
		bank := &slowBank{paid: map[string]int{}}
		dead := &deadLetters{}
		broker := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, watermill.NopLogger{})
		addHandler(router, broker, dead, client, bank)
		stopped := make(chan error)
		go func() { stopped <- router.Run(t.Context()) }()
		<-router.Running()
		began := time.Now()

		for _, key := range []string{"order-17", "order-17", ""} { // Publish blocks until the message is acked.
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
		if payments != 1 {
			t.Errorf("got %d payments, want 1", payments)
		}
		if took := time.Since(began); took < 2*time.Minute {
			t.Errorf("the refund took %v of fake time, want it to wait for the lookup function", took)
		}
		if len(dead.reasons) != 1 || !strings.Contains(dead.reasons[0], dedupe.ErrMissingKey.Error()) {
			t.Errorf("got dead letters for %q, want one for the missing key", dead.reasons)
		}
	})
}
