//go:build integration

package kafka_test

import (
	"context"
	"crypto/rand"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue"
)

// addresses returns the test brokers listed in the given environment variable. See tests/tools/kafka.
func addresses(t *testing.T, variable string) []string {
	t.Helper()
	v := os.Getenv(variable)
	switch {
	case v != "":
	case os.Getenv("CI") == "true":
		t.Fatalf("%s is not set, and this test must not be skipped in CI", variable)
	default:
		t.Skipf("%s is not set: see tests/tools/kafka/README.md", variable)
	}
	return strings.Split(v, ",")
}

func newTopic(t *testing.T, admin *kadm.Client, name string, configs map[string]*string) {
	t.Helper()
	newPartitionedTopic(t, admin, name, 1, configs)
}

func newPartitionedTopic(t *testing.T, admin *kadm.Client, name string, partitions int32, configs map[string]*string) {
	t.Helper()
	for try := 1; ; try++ {
		_, err := admin.CreateTopic(t.Context(), partitions, -1, configs, name)
		// If the topic still exists on the last try, it is not an old topic being deleted. We created it ourselves, and
		// the client retried the request after a slow response.
		if err == nil || try == 50 && errors.Is(err, kerr.TopicAlreadyExists) {
			return
		}
		// Retry if the brokers are busy or are still deleting an old topic with this name.
		if try == 50 || !errors.Is(err, kerr.InvalidReplicationFactor) && !errors.Is(err, kerr.TopicAlreadyExists) {
			t.Fatal(err)
		}
		<-time.After(200 * time.Millisecond)
	}
}

func TestServerAcceptsOutboxMessages(t *testing.T) {
	t.Parallel()
	brokers := addresses(t, "CLAIMONCE_KAFKA_BROKERS")
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.UnknownTopicRetries(-1))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	admin, topic, limit := kadm.NewClient(client), "t-"+rand.Text(), "2000"
	newTopic(t, admin, topic, nil)
	newTopic(t, admin, topic+"-small", map[string]*string{"max.message.bytes": &limit})
	s := kafka.NewSender(kafka.SenderConfig{Brokers: brokers})
	defer func() { _ = s.Close(context.WithoutCancel(t.Context())) }()

	large := outboxMessage(topic, "g", 1)
	large.Body = basetest.IncompressibleBytes(990_000)
	err = s.Send(t.Context(),
		outboxBatch(outboxMessage(topic, "g", 0), large, outboxMessage(topic, "", 2),
			outboxMessage(topic+"-small", "", 3)))
	if err != nil {
		t.Errorf("send valid messages: %v", err)
	}
	large.To = topic + "-small"
	wantMisconfigured(t, s.Send(t.Context(), outboxBatch(large)), "max.message.bytes")
	wantMisconfigured(t, s.Send(t.Context(), outboxBatch(outboxMessage(topic+"-none", "", 4))), "create the topic")

	if _, err := admin.DeleteTopic(t.Context(), topic); err != nil {
		t.Fatal(err)
	}
	newTopic(t, admin, topic, nil)
	if err := s.Send(t.Context(), outboxBatch(outboxMessage(topic, "g", 5))); err != nil {
		t.Errorf("send to a recreated topic: %v", err)
	}
}

func wantMisconfigured(t *testing.T, err error, text string) {
	t.Helper()
	if !errors.Is(err, queue.ErrMisconfigured) || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want ErrMisconfigured containing %q", err, text)
	}
}

func TestServerRejectsUnauthorizedSender(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	topic := "t-" + rand.Text()
	client, err := kgo.NewClient(kgo.SeedBrokers(addresses(t, "CLAIMONCE_KAFKA_BROKERS")...))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	newTopic(t, kadm.NewClient(client), topic, nil)
	for password, want := range map[string]string{
		"restricted-secret": "grant this client WRITE", "wrong": "correct the user or the password",
	} {
		s := kafka.NewSender(kafka.SenderConfig{
			Brokers: addresses(t, "CLAIMONCE_KAFKA_SASL_BROKERS"),
			Options: []kgo.Opt{kgo.SASL(plain.Auth{User: "restricted", Pass: password}.AsMechanism())},
		})
		defer func() { _ = s.Close(context.WithoutCancel(t.Context())) }()
		wantMisconfigured(t, s.Send(t.Context(), outboxBatch(outboxMessage(topic, "", 0))), want)
	}
}
