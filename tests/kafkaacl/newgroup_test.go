//go:build integration

package kafkaacl_test

import (
	"context"
	"errors"
	"os"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store/memstore"
)

// The documented ACLs don't let a worker see other groups. It must start anyway, and refuse once it can see them.
func TestNewGroupIsRefusedOnlyIfTheWorkerMayDescribeTheOldOne(t *testing.T) {
	s := newFixture(t)
	old := s.group + "-old"
	s.produceOldRecordReadBy(old)
	basetest.Must(t, s.checkPaymentWorker())
	wantAbsent(t, s.run("worker", "doctor --as-worker --group "+s.group, 0, "no offsets"), old)

	acl := kadm.NewACLs().Allow("User:worker").AllowHosts("*").Operations(kadm.OpDescribe).Groups(old)
	created, err := s.admin.CreateACLs(t.Context(), acl.ResourcePatternType(kadm.ACLPatternLiteral))
	basetest.Must(t, err)
	basetest.Must(t, created[0].Err)
	s.await("the worker is refused", func() bool { return errors.Is(s.checkPaymentWorker(), queue.ErrMisconfigured) })
	wantPresent(t, s.checkPaymentWorker().Error(), old)
	s.run("worker", "doctor --as-worker --group "+s.group, exitFailed, old, "--to-earliest")
}

func (c *cluster) produceOldRecordReadBy(group string) {
	c.t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(os.Getenv("CLAIMONCE_KAFKA_BROKERS")))
	basetest.Must(c.t, err)
	defer client.Close()
	record := &kgo.Record{Topic: c.topic, Value: []byte("{}"), Timestamp: time.Now().Add(-time.Hour)}
	basetest.Must(c.t, client.ProduceSync(c.t.Context(), record).FirstErr())
	var offsets kadm.Offsets
	offsets.AddOffset(c.topic, 0, 1, -1)
	c.await("the offset is committed", func() bool {
		return c.admin.CommitAllOffsets(c.t.Context(), group, offsets) == nil
	})
}

func (c *cluster) checkPaymentWorker() error {
	c.t.Helper()
	source := kafka.Topic(c.topic, c.workerConfig())
	worker, err := consumer.New(consumer.Config{
		Operation: "refund", Source: source, Store: memstore.New(), Recovery: dedupe.AtMostOnce(),
		Handler: consumer.Job(func(context.Context, any) error { return nil }),
	})
	basetest.Must(c.t, err)
	return errors.Join(worker.Check(c.t.Context()), source.Close(c.t.Context()))
}
