package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/internal/offsets"
	"github.com/claimonce/claimonce/ops/operator"
)

// Depth implements [operator.Queue]. It compares offsets and joins no group. Waiting includes running messages but not
// the retry topic, and InFlight is -1. Transaction markers and compacted records count as messages.
// Dead may include redriven letters until their batch is closed.
func (q Queue) Depth(ctx context.Context) (operator.Depth, error) {
	depth := operator.Depth{Waiting: -1, InFlight: -1, Dead: -1}
	if err := q.check(); err != nil {
		return depth, err
	}
	opts := append(slices.Clip(q.Config.Options), kgo.SeedBrokers(q.Config.Brokers...), kgo.DisableClientMetrics())
	admin, err := kadm.NewOptClient(opts...)
	if err != nil {
		return depth, fmt.Errorf("operator/kafka: %w", err)
	}
	defer admin.Close()
	depth.Dead, err = unfinished(ctx, admin, q.redriveGroup(), q.Config.DeadLetter)
	if err == nil && q.Config.Group != "" {
		depth.Waiting, err = unfinished(ctx, admin, q.Config.Group, q.topics()...)
	}
	return depth, err
}

// unfinished is less than the group's lag if one letter that stays holds the offset back.
func unfinished(ctx context.Context, admin *kadm.Client, group string, topics ...string) (sum int64, _ error) {
	for _, topic := range topics {
		n, err := unfinishedIn(ctx, admin, group, topic)
		if err != nil {
			return -1, err
		}
		sum += n
	}
	return sum, nil
}

func unfinishedIn(ctx context.Context, admin *kadm.Client, group, topic string) (n int64, _ error) {
	failed := func(err error) (int64, error) {
		return -1, fmt.Errorf("operator/kafka: count the topic %s for the group %s: %w", topic, group, err)
	}
	topics, err := admin.ListTopics(ctx, topic)
	if err = cmp.Or(err, topics.Error()); err != nil {
		return failed(err)
	}
	commits, err := admin.FetchOffsets(ctx, group)
	if err = cmp.Or(err, commits.Error()); err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
		return failed(err)
	}
	starts, startErr := admin.ListStartOffsets(ctx, topic)
	ends, endErr := admin.ListEndOffsets(ctx, topic)
	if err := cmp.Or(startErr, endErr, starts.Error(), ends.Error()); err != nil {
		return failed(err)
	}
	for partition, end := range ends[topic] {
		done := starts[topic][partition].Offset
		if c, ok := commits.Lookup(topic, partition); ok && c.At >= done {
			done = c.At + int64(offsets.FinishedAhead(topics[topic].ID, c.At, c.Metadata))
		}
		n += max(end.Offset-done, 0)
	}
	return n, nil
}
