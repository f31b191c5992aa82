package doctor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/internal/broker/kafkatopic"
	"github.com/claimonce/claimonce/internal/redrive"
	"github.com/claimonce/claimonce/queue"
)

// A topicSource wraps a Kafka source to limit its startup check to what doctor can verify with its credentials. Kafka
// reports only the caller's ACLs, and an operator's ACLs differ from a worker's.
type topicSource struct {
	*kafka.Source

	cfg *Config
}

func (c *checker) openTopic() topicSource {
	cfg := c.Worker.KafkaConfig(cmp.Or(c.Worker.Kafka.Group, "claimonce-doctor")) // The group is never joined.
	// Discard the source's warnings, because checkKafka reports the same problems.
	cfg.Logger = slog.New(slog.DiscardHandler)
	return topicSource{kafka.Topic(c.Worker.Kafka.Topics[0], cfg), &c.Config}
}

// Describe implements [queue.Source].
func (s topicSource) Describe() queue.Capabilities {
	capabilities := s.Source.Describe()
	capabilities.Check = func(ctx context.Context) error { return s.keepRelevant(s.Check(ctx)) }
	capabilities.MaxRedeliveryAge = s.maxRedeliveryAge
	return capabilities
}

func (s topicSource) maxRedeliveryAge(ctx context.Context) (time.Duration, error) {
	age, err := s.Source.Describe().MaxRedeliveryAge(ctx)
	if !s.cfg.AsWorker && errors.Is(err, queue.ErrMisconfigured) {
		return 0, nil // checkTopicSettings warns that the retention was not checked.
	}
	return age, err
}

// keepRelevant filters out the ACL failures in checkErr that concern a user or group other than the worker's.
func (s topicSource) keepRelevant(checkErr error) error {
	failures, ok := errors.AsType[*kafkatopic.CheckError](checkErr)
	if !ok {
		return checkErr
	}
	switch {
	case s.cfg.AsWorker && s.cfg.Worker.Kafka.Group != "":
		return checkErr
	case s.cfg.AsWorker:
		return errors.Join(failures.Topics, failures.TopicACLs)
	case errors.Is(failures.Topics, kerr.TopicAuthorizationFailed):
		return fmt.Errorf("this user is not authorized to describe the topic %s: "+
			"check the names, and grant the user DESCRIBE on each; %s",
			strings.Join(s.cfg.allTopics(), " or "), kafkatopic.SeeACLs)
	}
	return failures.Topics
}

func (c *Config) allTopics() []string {
	return append(slices.Clone(c.Worker.Kafka.Topics), c.Worker.DeadLetterQueue)
}

// checkKafka checks the topic settings and group offsets, supplementing the worker's startup check. It also records
// which checks had to be skipped.
func (c *checker) checkKafka(ctx context.Context) {
	client, err := c.Worker.Kafka.NewClient()
	if err != nil {
		c.addErrors(err)
		return
	}
	defer client.Close()
	hasFailed := slices.ContainsFunc(c.Findings, func(f Finding) bool { return f.IsError })
	c.checkLeaders(ctx, client)
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	err = errors.Join(c.checkTopicSettings(ctx, client), c.checkGroupOffsets(ctx, client))
	if !hasFailed { // If the startup check failed, it most likely reported the same cause.
		c.addErrors(err)
	}
	c.checkOtherTopics(ctx, client)
	c.checkSharedTopics(ctx, client)
	if c.AsWorker {
		_, _, err := client.ProducerID(ctx)
		c.addErrorFindingIf(!hasFailed && errors.Is(err, kerr.ClusterAuthorizationFailed),
			"the broker refuses a producer id, so the worker cannot write dead letters", kafkatopic.ProducerIDAdvice)
		c.markChecked("the worker's ACLs if the broker reports them")
	} else {
		c.Skipped = append(c.Skipped, "the worker's ACLs (--as-worker)")
	}
}

// checkLeaders asks the leader of every partition, because any one broker can answer the other checks. It has its own
// timeout, which an unreachable leader uses up.
func (c *checker) checkLeaders(ctx context.Context, client *kgo.Client) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	listed := kafkatopic.ListBounds(ctx, client, false, c.allTopics()...)
	var silent []string
	var cause error
	for _, topic := range listed.Topics.Sorted() { // The startup check reports a topic that cannot be described.
		for _, p := range topic.Partitions.Sorted() {
			if _, err := listed.Of(p.Topic, p.Partition); err != nil {
				silent = append(silent, fmt.Sprintf("%s/%d", p.Topic, p.Partition))
				cause = err
			}
		}
	}
	c.addErrorFindingIf(cause != nil,
		fmt.Sprintf("the leader of %s does not answer: %v", strings.Join(silent, ", "), cause),
		"check that every broker is running, and is reachable from here at its advertised address")
}

func (c *checker) checkTopicSettings(ctx context.Context, client *kgo.Client) error {
	settings, err := kafkatopic.ReadSettings(ctx, client, c.allTopics()...)
	if err != nil {
		return fmt.Errorf("cannot read the topic settings: %w", err)
	}
	for _, topic := range c.allTopics() {
		if settings[topic].Reported {
			c.markChecked("the topic " + topic)
		}
		c.addWarningFindingIf(!settings[topic].Reported,
			"the retention and compaction of the topic "+topic+" were not checked: the broker does not report them",
			"grant this user DESCRIBE_CONFIGS on the topic")
	}
	dlq := settings[c.Worker.DeadLetterQueue]
	c.addWarningFindingIf(dlq.IsShortForDeadLetters(),
		fmt.Sprintf("the topic %s keeps dead letters for only %v: they may expire before anybody sees them",
			c.Worker.DeadLetterQueue, dlq.Retention),
		"raise its retention.ms to a week or more")
	return nil
}

// checkGroupOffsets reports if the consumer group has no committed offsets. A new or misspelled group reads from the
// start of the topic, so it would repeat the work of the consumer that it replaces.
func (c *checker) checkGroupOffsets(ctx context.Context, client *kgo.Client) error {
	group := c.Worker.Kafka.Group
	if group == "" {
		c.Skipped = append(c.Skipped, "the consumer group (--group)")
		return nil
	}
	topics, err := kafkatopic.TopicsWithoutOffsets(ctx, client, group, c.Worker.Kafka.Topics)
	switch {
	case errors.Is(err, kerr.GroupAuthorizationFailed):
		c.addWarningFindingIf(!c.AsWorker,
			"this user is not authorized to describe the group "+group+", so it was not checked",
			"check its name, and grant this user DESCRIBE on it")
		return nil
	case err != nil:
		return fmt.Errorf("cannot %w", err)
	}
	replays, err := kafkatopic.FindReplays(ctx, client, group, topics)
	if err != nil {
		return fmt.Errorf("cannot %w", err)
	}
	for _, r := range replays {
		c.addErrorFindingIf(true, r.Problem()+", and only a worker of repeatable jobs will start",
			r.Fix(c.Worker.Kafka.Brokers))
		topics = slices.DeleteFunc(topics, func(topic string) bool { return topic == r.Topic })
	}
	for _, topic := range topics {
		c.addWarningFindingIf(true,
			fmt.Sprintf("the group %s has no offsets for the topic %s, so it reads from the start", group, topic),
			"if the worker replaces a consumer, reuse that consumer's group, or its records will run again")
	}
	c.markChecked("the group " + group)
	return nil
}

// checkOtherTopics warns about records that the group has left unfinished in a topic that is not the worker's, as
// happens when a deploy removes the retry topic. doctor cannot tell whether the worker still reads that topic.
func (c *checker) checkOtherTopics(ctx context.Context, client *kgo.Client) {
	group := c.Worker.Kafka.Group
	if group == "" {
		return
	}
	commits, _ := kafkatopic.FetchCommits(ctx, client, group) // checkGroupOffsets reports a failure.
	for _, topic := range slices.Sorted(maps.Keys(commits)) {
		if slices.Contains(c.Worker.Kafka.Topics, topic) {
			continue
		}
		listed := kafkatopic.ListBounds(ctx, client, false, topic)
		var lag int64
		for partition, commit := range commits[topic] {
			if bounds, err := listed.Of(topic, partition); err == nil {
				lag += max(bounds.End-max(commit.At, bounds.Start), 0)
			}
		}
		c.addWarningFindingIf(lag > 0,
			fmt.Sprintf("the group %s has a lag of %d in the topic %s, "+
				"and those records never run unless a worker reads it", group, lag, topic),
			"if it is or was the worker's retry topic, keep it in Config.Retry until its lag is 0")
	}
}

// checkSharedTopics warns about each topic to which a redrive would be refused, so that the user can add a private
// topic before an incident. Like a redrive, it considers only the groups that it can see.
func (c *checker) checkSharedTopics(ctx context.Context, client *kgo.Client) {
	readers, _ := kafkatopic.ListReaders(ctx, client, c.Worker.Kafka.Topics...)
	for _, topic := range c.Worker.Kafka.Topics {
		var groups []string
		if group := c.Worker.Kafka.Group; group != "" { // It has no offsets until the worker is deployed.
			groups = append(groups, group)
		}
		for _, reader := range readers[topic] {
			groups = append(groups, reader.Group)
		}
		slices.Sort(groups)
		letter := redrive.DeadLetter{Destination: topic, SharedBy: slices.Compact(groups)}
		c.addWarningFindingIf(len(letter.SharedBy) > 1, "a redrive will be refused, because "+letter.DescribeSharing(),
			"unless all of them skip duplicates, add a private topic; see "+redrive.PrivateTopicDocLink)
	}
}
