// Command kafkaloop is a hand-written franz-go consumer that serves as the baseline for the Kafka benchmarks. It
// processes partitions in parallel, preserving order within each, and commits offsets after the handler returns. It
// deduplicates only if the task specifies a table.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/tests/bench/byhand"
	"github.com/claimonce/claimonce/tests/bench/task"
)

func main() { task.Main(run) }

func run(ctx context.Context, t task.Task, meter *task.RunMeter) error {
	client, err := kgo.NewClient(
		kgo.SeedBrokers(t.Brokers...), kgo.ConsumerGroup(t.Topic), kgo.ConsumeTopics(t.Topic),
		kgo.ConsumeStartOffset(kgo.NewOffset().AtStart()),
		kgo.AutoCommitMarks(), kgo.BlockRebalanceOnPoll(),
	)
	if err != nil {
		return fmt.Errorf("creating the Kafka client: %w", err)
	}
	defer client.Close()
	handle := newRecordHandler(context.WithoutCancel(ctx), t, meter)
	meter.StartMeasuring()
	for ctx.Err() == nil {
		fetches := client.PollRecords(ctx, 10_000)
		fetches.EachError(func(_ string, _ int32, err error) {
			if !errors.Is(err, context.Canceled) {
				fmt.Fprintln(os.Stderr, err)
			}
		})
		var partitions sync.WaitGroup
		fetches.EachPartition(func(p kgo.FetchTopicPartition) {
			partitions.Go(func() {
				for _, r := range p.Records {
					if err := handle(r); err != nil {
						fmt.Fprintln(os.Stderr, err)
					}
				}
			})
		})
		partitions.Wait()
		client.MarkCommitRecords(fetches.Records()...)
		client.AllowRebalance()
	}
	if err := client.CommitMarkedOffsets(context.WithoutCancel(ctx)); err != nil {
		return fmt.Errorf("committing the final offsets: %w", err)
	}
	return nil
}

// newRecordHandler returns a function that processes one record. If the task specifies a table, the function claims the
// key before running the handler and stores the result afterward.
func newRecordHandler(ctx context.Context, t task.Task, meter *task.RunMeter) func(*kgo.Record) error {
	if t.Table == "" {
		return func(r *kgo.Record) error {
			_, err := meter.HandleBody(r.Value)
			return err
		}
	}
	table := byhand.OpenTable(t.AWSConfig(), t.Table)
	return func(r *kgo.Record) error {
		key := idempotencyKeyOf(r)
		claim, err := table.Claim(ctx, key, r.Value)
		if err != nil || claim.Owner == "" {
			return err
		}
		receipt, err := meter.HandleBody(r.Value)
		if err != nil {
			return err
		}
		return table.Complete(ctx, key, claim.Owner, receipt)
	}
}

func idempotencyKeyOf(r *kgo.Record) string {
	for _, h := range r.Headers {
		if h.Key == task.KeyAttribute {
			return string(h.Value)
		}
	}
	return ""
}
