//go:build integration

package kafkaacl_test

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store/dynamo"
)

// The documented ACLs hide the old group from the worker, which must refuse to start anyway.
func TestNewGroupIsRefusedUntilTheOldOffsetsAreCopied(t *testing.T) {
	s := newFixture(t)
	old := s.group + "-old"
	s.produceOld(0, "paid", "owed")
	var offsets kadm.Offsets
	offsets.AddOffset(s.topic, 0, 1, -1)
	s.await("the offset is committed", func() bool {
		return s.admin.CommitAllOffsets(t.Context(), old, offsets) == nil
	})
	if err := s.newPayer(s.workerConfig()).Run(t.Context()); !errors.Is(err, queue.ErrMisconfigured) {
		t.Fatalf("got %v, want ErrMisconfigured", err)
	}
	s.run("worker", "doctor --as-worker --group "+s.group, exitFailed, "claimonce start-group")

	command := "start-group --yes --group " + s.group + " --copy-from " + old
	s.run("worker", command, exitFailed, "DESCRIBE on a group that it copies")
	acl := kadm.NewACLs().Allow("User:worker").AllowHosts("*").Operations(kadm.OpDescribe).Groups(old)
	created, err := s.admin.CreateACLs(t.Context(), acl.ResourcePatternType(kadm.ACLPatternLiteral))
	basetest.Must(t, err)
	basetest.Must(t, created[0].Err)
	for _, protocol := range [][]kgo.Opt{nil, {kgo.ServerSideBalancer()}} {
		member := s.newClient(append(protocol, kgo.ConsumerGroup(old), kgo.ConsumeTopics(s.topic),
			kgo.DisableAutoCommit())...)
		basetest.Must(t, member.PollFetches(t.Context()).Err())
		s.run("worker", command, exitIncomplete, "is active")
		member.Close()
	}
	s.run("worker", command, 0, "never run: 1")

	s.runInBackground(s.newPayer(s.workerConfig()))
	s.awaitCommit(0, 2)
	basetest.WantEqual(t, "payments", s.payments.Load(), 1)
}

func TestFirstDeployStartsAtTheBeginning(t *testing.T) {
	s := newFixture(t)
	s.produceOld(0, "order-1", "order-2")
	command := "start-group --yes --at beginning --group " + s.group
	s.run("viewer", command, exitFailed, "READ on the group")
	s.run("worker", command, 0, "never run: 0")
	s.runInBackground(s.newPayer(s.workerConfig()))
	s.awaitCommit(0, 2)
	basetest.WantEqual(t, "payments", s.payments.Load(), 2)
}

// newClient returns a client with full access.
func (c *cluster) newClient(options ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append(options, kgo.SeedBrokers(addresses("CLAIMONCE_KAFKA_BROKERS")...))...)
	basetest.Must(c.t, err)
	c.t.Cleanup(client.Close)
	return client
}

// produceOld produces a record for each key that is two hours old.
func (c *cluster) produceOld(partition int32, keys ...string) {
	c.t.Helper()
	client := c.newClient(kgo.RecordPartitioner(kgo.ManualPartitioner()))
	for _, key := range keys {
		basetest.Must(c.t, client.ProduceSync(c.t.Context(), &kgo.Record{
			Topic: c.topic, Partition: partition, Value: []byte("{}"), Timestamp: time.Now().Add(-2 * time.Hour),
			Headers: []kgo.RecordHeader{{Key: queue.DefaultKeyAttribute, Value: []byte(key)}},
		}).FirstErr())
	}
}

func (c *cluster) awaitCommit(partition int32, offset int64) {
	c.t.Helper()
	c.await("the worker has committed", func() bool {
		commits, _ := c.admin.FetchOffsets(c.t.Context(), c.group)
		commit, ok := commits.Lookup(c.topic, partition)
		return ok && commit.At == offset
	})
}

// newPayer returns a worker whose work is not safe to repeat.
func (s *fixture) newPayer(cfg kafka.Config) *consumer.Consumer {
	return s.newPayerOf(kafka.Topic(s.topic, cfg))
}

func (s *fixture) newPayerOf(source *kafka.Source) *consumer.Consumer {
	s.providerIsUp.Store(true)
	worker, err := consumer.New(consumer.Config{
		Operation: "refund", Source: source, Store: dynamo.Table("claimonce"), Recovery: dedupe.AtMostOnce(),
		Handler: consumer.Job(s.refund), Logger: slog.New(slog.NewTextHandler(&s.log, nil)),
	})
	basetest.Must(s.t, err)
	return worker
}

func (s *fixture) runInBackground(worker *consumer.Consumer) (stop func()) {
	ctx, cancel := context.WithCancel(s.t.Context())
	var running sync.WaitGroup
	s.t.Cleanup(running.Wait)
	running.Go(func() {
		if err := worker.Run(ctx); err != nil {
			s.t.Errorf("the worker failed: %v", err)
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}
