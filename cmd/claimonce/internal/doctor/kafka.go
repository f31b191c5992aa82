package doctor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/internal/broker/kafkatopic"
	"github.com/claimonce/claimonce/queue"
)

// A topicSource limits the worker's startup check to what the doctor's credentials can show. Kafka reports the ACLs of
// the caller, and an operator's differ from a worker's.
type topicSource struct {
	*kafka.Source

	cfg *Config
}

func (c *checker) openTopic() topicSource {
	cfg := c.Worker.KafkaConfig(cmp.Or(c.Worker.Kafka.Group, "claimonce-doctor")) // It never joins.
	cfg.Logger = slog.New(slog.DiscardHandler)                                    // checkKafka has the same warnings.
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
		return 0, nil // checkTopicSettings says what was not checked.
	}
	return age, err
}

// keepRelevant leaves out the ACLs of a user or a group that is not the worker's.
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
		return fmt.Errorf("this user may not see the topic %s: check the names, and grant it DESCRIBE on each; %s",
			strings.Join(s.cfg.allTopics(), " or "), kafkatopic.SeeACLs)
	}
	return failures.Topics
}

func (c *Config) allTopics() []string {
	return append(slices.Clone(c.Worker.Kafka.Topics), c.Worker.DeadLetterQueue)
}

// checkKafka adds to the worker's own check, and says what neither of them could see.
func (c *checker) checkKafka(ctx context.Context) {
	client, err := c.Worker.Kafka.NewClient()
	if err != nil {
		c.addErrors(err)
		return
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	hasFailed := slices.ContainsFunc(c.Findings, func(f Finding) bool { return f.IsError })
	err = errors.Join(c.checkTopicSettings(ctx, client), c.checkGroupOffsets(ctx, client))
	if !hasFailed { // Otherwise the worker's check has most likely named the cause.
		c.addErrors(err)
	}
	if c.AsWorker {
		c.markChecked("the worker's ACLs if the broker reports them")
	} else {
		c.Skipped = append(c.Skipped, "the worker's ACLs (--as-worker)")
	}
}

func (c *checker) checkTopicSettings(ctx context.Context, client *kgo.Client) error {
	settings, err := kafkatopic.ReadSettings(ctx, client, c.allTopics()...)
	if err != nil {
		return fmt.Errorf("the topics' settings cannot be read: %w", err)
	}
	for _, topic := range c.allTopics() {
		if settings[topic].Reported {
			c.markChecked("the topic " + topic)
		}
		c.addWarningFindingIf(!settings[topic].Reported,
			"the retention and compaction of the topic "+topic+" were not checked: the broker does not report them",
			"grant this user DESCRIBE_CONFIGS on the topic")
	}
	dead := settings[c.Worker.DeadLetterQueue]
	c.addWarningFindingIf(dead.IsShortForDeadLetters(),
		fmt.Sprintf("the topic %s keeps dead letters for only %v: they may expire before anybody sees them",
			c.Worker.DeadLetterQueue, dead.Retention),
		"raise its retention.ms to a week or more")
	return nil
}

// checkGroupOffsets finds a new or misspelled group, which would repeat the work of the consumer that it replaces.
func (c *checker) checkGroupOffsets(ctx context.Context, client *kgo.Client) error {
	group := c.Worker.Kafka.Group
	if group == "" {
		c.Skipped = append(c.Skipped, "the consumer group (--group)")
		return nil
	}
	commits, err := kadm.NewClient(client).FetchOffsets(ctx, group)
	switch err = cmp.Or(err, commits.Error()); {
	case errors.Is(err, kerr.GroupAuthorizationFailed):
		c.addWarningFindingIf(!c.AsWorker, "this user may not see the group "+group+", so it was not checked",
			"check its name, and grant this user DESCRIBE on it")
		return nil
	case err != nil && !errors.Is(err, kerr.GroupIDNotFound):
		return fmt.Errorf("the offsets of the group %s cannot be read: %w", group, err)
	}
	for _, topic := range c.Worker.Kafka.Topics {
		c.addWarningFindingIf(len(commits[topic]) == 0,
			fmt.Sprintf("the group %s has no offsets for the topic %s, so it reads from the start", group, topic),
			"if another consumer has handled those records, keep its group, or they run again")
	}
	c.markChecked("the group " + group)
	return nil
}
