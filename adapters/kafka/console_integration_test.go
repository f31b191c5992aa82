//go:build integration

package kafka_test

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/ops/admin/kafkaadmin"
)

func TestServerConsoleDecidesAndRedrivesAcrossRestarts(t *testing.T) {
	t.Parallel()
	x := newServer(t)
	cfg := x.newConfig(t, 1, nil)
	producer, err := kgo.NewClient(kgo.SeedBrokers(x.brokers...), kgo.UnknownTopicRetries(-1))
	basetest.Must(t, err)
	defer producer.Close()
	record := &kgo.Record{Topic: cfg.Topic, Value: []byte(consoletest.RestartBody)}
	basetest.Must(t, producer.ProduceSync(t.Context(), record).FirstErr())
	consoletest.RunRestartTest(t, consoletest.Servers{
		Queue: kafkaadmin.Queue{Topic: cfg.Topic, Config: cfg.Config}, Source: kafka.Topic(cfg.Topic, cfg.Config),
	})
}
