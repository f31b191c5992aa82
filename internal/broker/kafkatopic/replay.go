package kafkatopic

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// MinReplayAge is the age from which a record counts as work that predates a new group. It lets the groups of a new
// topic start at about the same time.
const MinReplayAge = time.Minute

// A Replay describes a group that would read a topic from the beginning, although other groups have already read it. If
// the group replaces one of them, it repeats work for which the store has no records.
type Replay struct {
	Group, Topic string
	ReadBy       []string // the other groups, sorted; never empty
}

// Problem says what was found.
func (r Replay) Problem() string {
	const maxNames = 10
	others := "the group " + r.ReadBy[0] + " has"
	if n := len(r.ReadBy); n > maxNames {
		others = fmt.Sprintf("the groups %s and %d more have", strings.Join(r.ReadBy[:maxNames], ", "), n-maxNames)
	} else if n > 1 {
		others = "the groups " + strings.Join(r.ReadBy, ", ") + " have"
	}
	return fmt.Sprintf("the group %s has no offsets for the topic %s, so it would run records that %s already read",
		r.Group, r.Topic, others)
}

// Fix gives both ways forward, because only the user knows whether the other groups did the same work.
func (r Replay) Fix() string {
	return fmt.Sprintf("if the worker replaces another consumer, reuse that consumer's group or copy its offsets "+
		"(docs/kafka.md#start-a-new-group); only if no other consumer has done this work, stop the group's workers "+
		"and run: kafka-consumer-groups.sh --bootstrap-server $KAFKA_BROKERS --group %s --topic %s "+
		"--reset-offsets --to-earliest --execute", r.Group, r.Topic)
}

// TopicsWithoutOffsets returns the topics for which group has no committed offset at all. A single partition without
// one is not suspicious, because it may be new or empty.
func TopicsWithoutOffsets(ctx context.Context, client *kgo.Client, group string, topics []string) ([]string, error) {
	commits, err := kadm.NewClient(client).FetchOffsets(ctx, group)
	if err = cmp.Or(err, commits.Error()); err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
		return nil, fmt.Errorf("read the offsets of the group %s: %w", group, err)
	}
	return slices.DeleteFunc(slices.Clone(topics), func(topic string) bool {
		return len(committedOffsets(commits[topic])) > 0
	}), nil
}

// FindReplays returns a Replay for each of the topics on which another group has read past a record that is older than
// [MinReplayAge]. The topics are those from [TopicsWithoutOffsets]. Like [ListReaders], it sees only the groups that
// the user may describe, and returns what it found even if there is an error.
func FindReplays(ctx context.Context, client *kgo.Client, group string, topics []string) ([]Replay, error) {
	if len(topics) == 0 {
		return nil, nil
	}
	readers, listErr := ListReaders(ctx, client, topics...)
	var replays []Replay
	for _, topic := range topics {
		if len(readers[topic]) == 0 {
			continue
		}
		starts, err := startsWithOldRecords(ctx, client, topic)
		if err != nil {
			return replays, fmt.Errorf("list the offsets of the topic %s: %w", topic, err)
		}
		replay := Replay{Group: group, Topic: topic}
		for _, reader := range readers[topic] {
			if reader.Group == group { // Another worker of the same group has started in the meantime.
				replay.ReadBy = nil
				break
			}
			if reader.isPastAny(starts) {
				replay.ReadBy = append(replay.ReadBy, reader.Group)
			}
		}
		if len(replay.ReadBy) > 0 {
			replays = append(replays, replay)
		}
	}
	return replays, listErr
}

func (r Reader) isPastAny(offsets map[int32]int64) bool {
	for partition, offset := range offsets {
		if r.Offsets[partition] > offset {
			return true
		}
	}
	return false
}

// startsWithOldRecords returns the start offset of each partition whose first record is not known to be recent.
func startsWithOldRecords(ctx context.Context, client *kgo.Client, topic string) (map[int32]int64, error) {
	admin, now := kadm.NewClient(client), time.Now()
	starts, startsErr := admin.ListStartOffsets(ctx, topic)
	recent, recentErr := admin.ListOffsetsAfterMilli(ctx, now.Add(-MinReplayAge).UnixMilli(), topic)
	if err := cmp.Or(startsErr, recentErr, starts.Error(), recent.Error()); err != nil {
		return nil, err
	}
	old := map[int32]int64{}
	for partition, start := range starts[topic] {
		// A timestamp in the future, such as one in microseconds, says nothing about the record's age.
		first := recent[topic][partition]
		if first.Offset > start.Offset || first.Timestamp > now.Add(MinReplayAge).UnixMilli() {
			old[partition] = start.Offset
		}
	}
	return old, nil
}
