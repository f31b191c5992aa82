//go:build integration

package kafka_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
)

// During the deploy, the group's members subscribe to different topics. A record of the new topic goes through the
// Retry topic to the dead letters, and from there back to its own topic.
func TestServerAddsATopicInARollingDeploy(t *testing.T) {
	t.Parallel()
	for name, options := range protocols() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			x, server := serverTeam(t, 2, options)
			more := "more-" + x.kafka.Topic
			newTopics(t, server.admin, more, 2, nil)
			topics := make(chan string, 10) // of each attempt of the job "slow"
			x.handle = func(_ context.Context, op *dedupe.Operation, m *queue.Message) error {
				if op.Key().ID != "slow" {
					return nil
				}
				topics <- m.Topic
				if op.Attempt() == 1 {
					return dedupe.RetryAfter(errors.New("later"), 31*time.Second)
				}
				return dedupe.Permanent(errors.New("no"))
			}
			old := x.start()
			x.produce(job("", "first", 0))
			x.await("the old worker runs", time.Minute, func() bool { return len(x.ran()) == 1 })

			x.kafka.MoreTopics, x.kafka.SkipTombstones = []string{more}, true
			x.start()
			tombstone := &kgo.Record{Key: []byte("ann")}
			x.produceTo(more, tombstone, job("ann", "second", 0), job("", "third", 1), job("bob", "slow", 1))
			x.await("the new topic is read", time.Minute, func() bool { return len(x.ran()) == 3 && len(topics) == 1 })
			old.stop()
			x.await("the retry is dead", 2*time.Minute, func() bool { return len(x.dead()) == 1 })
			x.once(3)
			if got := []string{<-topics, <-topics}; !slices.Equal(got, []string{more, more}) {
				t.Errorf("got the topics %q, want %s twice", got, more)
			}
			x.redriveOnlyTo(more)
		})
	}
}

// redriveOnlyTo sends the only dead letter back, after the first topic has been refused.
func (x *team) redriveOnlyTo(topic string) {
	x.t.Helper()
	ctx, cancel := context.WithTimeout(x.t.Context(), time.Minute)
	defer cancel()
	dead := kafka.Topic(x.kafka.DeadLetter, kafka.Config{
		Brokers: x.brokers, Options: x.options, Group: x.kafka.Group + "-redrive", DeadLetter: topic,
	})
	defer func() { _ = dead.Close(ctx) }()
	letters, err := dead.Receive(ctx, 1)
	if err != nil {
		x.t.Fatal(err)
	}
	if err := dead.Redrive(ctx, letters[0], x.kafka.Topic); !errors.Is(err, queue.ErrSetup) {
		x.t.Errorf("a redrive to the first topic: got %v, want it refused", err)
	}
	if err := dead.Redrive(ctx, letters[0], topic); err != nil {
		x.t.Errorf("a redrive to its own topic: %v", err)
	}
}
