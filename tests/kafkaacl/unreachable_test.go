//go:build integration

package kafkaacl_test

import (
	"context"
	"fmt"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

// At first only the worker cannot reach the broker, so it stays its partition's leader. Then the broker dies.
func TestOneOfThreeBrokersIsUnreachable(t *testing.T) {
	brokers := addresses("CLAIMONCE_KAFKA_SASL_BROKERS")
	if len(brokers) != 3 {
		t.Skip("requires the environment variables printed by tests/tools/kafka/kafka.sh up --nodes 3")
	}
	s := newFixtureOn(t, openCluster(t))
	coordinator := s.admin.FindGroupCoordinators(t.Context(), s.group)[s.group].NodeID
	node := coordinator%3 + 1
	healthy, lost := s.partitionOn(s.topic, coordinator), s.partitionOn(s.topic, node)
	s.produceOld(healthy, "order-1")
	s.produceOld(lost, "order-2")
	s.run("worker", "start-group --yes --at beginning --group "+s.group, 0)

	source := kafka.Topic(s.topic, kafka.Config{
		Brokers: brokers, Group: s.group, DeadLetter: s.deadLetters, Options: []kgo.Opt{
			kgo.SASL(plain.Auth{User: "restricted", Pass: password}.AsMechanism()), dropPacketsTo(brokers[node-1]),
		},
	})
	worker := s.newPayerOf(source)
	stop := s.runInBackground(worker)
	s.awaitCommit(healthy, 1)
	<-time.After(time.Minute) // The alert takes longer than await allows.
	s.await("the alert names the partition", func() bool {
		return strings.Contains(s.log.String(), fmt.Sprintf("cause=partition partition_names=[%s/%d]", s.topic, lost))
	})
	s.await("only that partition's lag is unknown", func() bool {
		partitions := source.Partitions()
		return partitions[lost].Lag == -1 && partitions[healthy].Lag == 0
	})
	basetest.WantEqual(t, "ready", worker.Health().Ready(), true)
	basetest.WantEqual(t, "payments", s.payments.Load(), 1)
	stop()

	letter := &kgo.Record{Topic: s.deadLetters, Partition: s.partitionOn(s.deadLetters, coordinator)}
	producer := s.newClient(kgo.RecordPartitioner(kgo.ManualPartitioner()))
	basetest.Must(t, producer.ProduceSync(t.Context(), letter).FirstErr())
	const script = "../tools/kafka/kafka.sh"
	mustRun(t, "bash", script, "kill", fmt.Sprint(node))
	defer mustRun(t, "bash", script, "start", fmt.Sprint(node))
	partition := fmt.Sprintf("%s/%d", s.topic, lost)
	s.run("viewer", "doctor --group "+s.group, exitFailed, "the leader of "+partition)
	s.run("worker", "start-group --yes --at end --group "+s.group, exitFailed, "the leader of "+partition)
	s.run("operator", "dead-letters", exitIncomplete, "1 to skip", "may have been missed")
}

func (c *cluster) partitionOn(topic string, node int32) int32 {
	c.t.Helper()
	topics, err := c.admin.ListTopics(c.t.Context(), topic)
	basetest.Must(c.t, err)
	for _, p := range topics[topic].Partitions {
		if p.Leader == node {
			return p.Partition
		}
	}
	c.t.Fatalf("node %d leads no partition of %s", node, topic)
	return -1
}

// dropPacketsTo makes each connection to the address time out, as a firewall does.
func dropPacketsTo(address string) kgo.Opt {
	dialer := net.Dialer{Timeout: 10 * time.Second}
	dialer.ControlContext = func(ctx context.Context, _, to string, _ syscall.RawConn) error {
		if to == address {
			<-ctx.Done()
		}
		return ctx.Err()
	}
	return kgo.Dialer(dialer.DialContext)
}
