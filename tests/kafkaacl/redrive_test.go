//go:build integration

package kafkaacl_test

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/store/dynamo"
)

// The documented ACLs don't let an operator see other groups. A redrive then only warns, and refuses once it sees them.
func TestRedriveToASharedTopicIsRefusedOnlyIfTheOperatorMayDescribeItsGroups(t *testing.T) {
	s := newFixture(t)
	s.deadLetterJobs("order-1", "order-2")
	billing := s.group + "-billing"
	var offsets kadm.Offsets
	offsets.AddOffset(s.topic, 0, 2, -1)
	s.await("the offset is committed", func() bool {
		return s.admin.CommitAllOffsets(t.Context(), billing, offsets) == nil
	})
	s.providerIsUp.Store(true)
	wantAbsent(t, s.run("operator", "redrive order-1 --yes", 0, "Every consumer group", "redriven to"), billing)

	acl := kadm.NewACLs().Allow("User:CN=operator").AllowHosts("*").Operations(kadm.OpDescribe).Groups(billing)
	created, err := s.admin.CreateACLs(t.Context(), acl.ResourcePatternType(kadm.ACLPatternLiteral))
	basetest.Must(t, err)
	basetest.Must(t, created[0].Err)
	s.await("the operator sees both groups", func() bool {
		return strings.Contains(s.run("operator", "dead-letters", 0), billing)
	})
	confirmation := "--safe-group " + s.group + " --safe-group " + billing
	s.run("operator", "redrive --yes", exitIncomplete, "0 to redrive", confirmation)
	s.run("operator", "redrive --yes "+confirmation, 0, "redriven to "+s.topic+": 1")
	s.await("both refunds are paid", func() bool { return s.payments.Load() == 2 })
}

func TestRedriveToAPrivateTopicWaitsForAWorkerThatReadsIt(t *testing.T) {
	s := newFixture(t)
	s.deadLetterJobs("order-1")
	shared := s.topic
	s.topic += ".private"
	s.grantDocumentedACLs()
	_, err := s.admin.CreateTopic(t.Context(), 1, 1, nil, s.topic)
	basetest.Must(t, err)
	redrive := "redrive --yes --renamed-topic " + shared + "=" + s.topic
	s.run("operator", redrive, exitIncomplete, "no consumer group is known to read")

	s.runInBackground(s.newPayer(s.workerConfig()))
	s.awaitCommit(0, 0)
	s.run("operator", redrive, 0, "redriven to "+s.topic+": 1")
	s.awaitCommit(0, 1)
}

func TestDiscardedJobIsNotRedrivenAfterKafkaForgetsTheDiscard(t *testing.T) {
	s := newFixture(t)
	s.deadLetterJobs("order-1")
	s.run("operator", "discard order-1 --force --yes", exitIncomplete, "first terminate it")
	mustRun(t, s.program, "terminate", "order-1", "-o", "refund", "--reason", "replaced", "--yes")
	s.run("operator", "discard order-1 --yes", 0, "discarded: 1")

	s.await("the redrive group's offsets are deleted", func() bool {
		deleted, err := s.admin.DeleteGroup(t.Context(), "claimonce-redrive-"+s.deadLetters)
		return err == nil && deleted.Err == nil
	})
	s.run("operator", "redrive --yes", exitIncomplete, "it is terminated", "0 to redrive, 1 to skip")
	mustRun(t, s.program, "table", "create", "--table", "expired")
	s.run("operator", "redrive --yes --table expired", exitIncomplete, "name its key", "0 to redrive, 1 to skip")
}

// deadLetterJobs starts a worker that dead-letters each job until the provider is up, and sends it the given jobs.
func (s *fixture) deadLetterJobs(keys ...string) {
	s.t.Helper()
	worker, err := consumer.New(consumer.Config{
		Operation: "refund", Source: kafka.Topic(s.topic, s.workerConfig()), Store: dynamo.Table("claimonce"),
		Recovery: dedupe.AtLeastOnce(), Logger: slog.New(slog.NewTextHandler(s.t.Output(), nil)),
		Handler: consumer.Job(func(ctx context.Context, body any) error {
			if err := s.refund(ctx, body); err != nil {
				return dedupe.Permanent(err)
			}
			return nil
		}),
	})
	basetest.Must(s.t, err)
	var running sync.WaitGroup
	s.t.Cleanup(running.Wait)
	running.Go(func() {
		if err := worker.Run(s.t.Context()); err != nil {
			s.t.Errorf("the worker failed: %v", err)
		}
	})
	for _, key := range keys {
		s.run("operator", "send "+key+" {}", 0)
	}
	s.awaitRecords(s.deadLetters, int64(len(keys)))
	s.awaitCommit(0, int64(len(keys)))
}
