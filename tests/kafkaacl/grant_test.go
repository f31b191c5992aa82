//go:build integration

package kafkaacl_test

import (
	"context"
	"crypto/rand"
	"errors"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/store"
)

// Kafka refuses a producer id to a user who may write to no topic, and the client library never asks for one again.
func TestSenderRecoversAfterItsFirstWriteGrant(t *testing.T) {
	c := newCluster(t)
	user := "sender-" + rand.Text()[:8] // The other users may write to the topics of earlier tests.
	c.addUser(user)
	c.grant(user, "DESCRIBE", "each topic")
	cfg := c.workerConfig()
	sender := kafka.NewSender(kafka.SenderConfig{Brokers: cfg.Brokers, Options: c.loginOptions(user)})
	t.Cleanup(func() { basetest.Must(t, sender.Close(context.WithoutCancel(t.Context()))) })
	send := func() error {
		return sender.Send(t.Context(), store.OutboxBatch{
			Key:      dedupe.Key{Operation: "refund", ID: "order-1"},
			Messages: []dedupe.OutboxMessage{{To: c.topic, Key: "receipt-1", Body: []byte("{}")}},
		})
	}
	c.await("the producer id is refused", func() bool { return errors.Is(send(), kerr.ClusterAuthorizationFailed) })

	c.grant(user, "WRITE", "each topic")
	c.await("the message is sent", func() bool { return send() == nil })
	c.awaitRecords(c.topic, 1)
}
