package kafka

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/claimonce/claimonce/internal/retry"
	"github.com/claimonce/claimonce/queue"
)

// topicMetadata holds the broker's metadata about the topics.
type topicMetadata struct {
	ids      map[string][16]byte
	gone     map[string]bool // topics that do not exist
	unusable error           // why some topics cannot be used
}

const (
	// topicTime is how long to wait for a missing topic to appear.
	topicTime        = 5 * time.Second
	betweenQuestions = 250 * time.Millisecond
)

// retryWhileUnknown repeats a question about an unknown topic.
// A new topic takes a moment to reach every broker.
func retryWhileUnknown(ctx context.Context, ask func() error) {
	for end := time.Now().Add(topicTime); errors.Is(ask(), kerr.UnknownTopicOrPartition); {
		if !time.Now().Before(end) || !retry.Sleep(ctx, betweenQuestions) {
			return
		}
	}
}

// metadata returns the topics' metadata, which it fetches on first use.
func (s *Source) metadata(ctx context.Context) (*topicMetadata, error) {
	if s.setupErr != nil {
		return nil, s.setupErr
	}
	s.mu.Lock()
	f, closed := s.topicMetadata, s.closed
	s.mu.Unlock()
	if f != nil {
		return f, nil
	}
	if closed {
		return nil, fmt.Errorf("kafka: %w", errClosed)
	}
	var err error
	retryWhileUnknown(ctx, func() error {
		if f, err = s.fetchMetadata(ctx); err == nil {
			err = f.unusable
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.topicMetadata = f
	return f, nil
}

func (s *Source) fetchMetadata(ctx context.Context) (*topicMetadata, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.IncludeTopicAuthorizedOperations = true
	for _, topic := range s.allTopics() {
		t := kmsg.NewMetadataRequestTopic()
		t.Topic = &topic
		req.Topics = append(req.Topics, t)
	}
	resp, err := req.RequestWith(ctx, s.side.client)
	if err != nil {
		return nil, withBrokerAdvice(s.explain("ask about the topics", withContextError(ctx, err)), s.cfg.Brokers)
	}
	f := &topicMetadata{ids: map[string][16]byte{}, gone: map[string]bool{}}
	var errs []error
	for _, t := range resp.Topics {
		if t.Topic == nil {
			continue
		}
		f.ids[*t.Topic] = t.TopicID
		if err := kerr.ErrorForCode(t.ErrorCode); err != nil {
			f.gone[*t.Topic] = errors.Is(err, kerr.UnknownTopicOrPartition)
			errs = append(errs, s.explain("the topic "+*t.Topic, err))
			continue
		}
		for _, may := range s.needed(*t.Topic) {
			if !allows(t.AuthorizedOperations, may) {
				errs = append(errs, fmt.Errorf("kafka: the topic %s: %w: the worker may not %s; "+
					"grant it %[3]s on the topic", *t.Topic, queue.ErrSetup, may))
			}
		}
	}
	f.unusable = errors.Join(errs...)
	return f, nil
}

// needed returns the permissions that the worker needs on a topic, besides DESCRIBE.
func (s *Source) needed(topic string) []kmsg.ACLOperation {
	switch topic {
	case s.cfg.DeadLetter:
		return []kmsg.ACLOperation{kmsg.ACLOperationWrite}
	case s.cfg.Retry:
		return []kmsg.ACLOperation{kmsg.ACLOperationRead, kmsg.ACLOperationWrite}
	}
	return []kmsg.ACLOperation{kmsg.ACLOperationRead}
}

// allows tests a bit field of permissions. A broker that does not report them sends the lowest int32.
func allows(field int32, op kmsg.ACLOperation) bool {
	return field == math.MinInt32 || field == 0 || field>>op&1 == 1
}

// Check verifies the settings, that the topics exist, and that the worker may use them and the group.
// The error wraps [queue.ErrSetup] if only a person can fix it.
func (s *Source) Check(ctx context.Context) error {
	_, err := s.metadata(ctx)
	switch {
	case err == nil:
		err = s.checkConfigs(ctx)
	case !errors.Is(err, kerr.UnknownTopicOrPartition) && !errors.Is(err, kerr.TopicAuthorizationFailed):
		return err // The next question would fail in the same way.
	}
	return errors.Join(err, s.checkGroup(ctx))
}

func (s *Source) checkGroup(ctx context.Context) error {
	req := kmsg.NewPtrDescribeGroupsRequest()
	req.Groups = []string{s.cfg.Group}
	req.IncludeAuthorizedOperations = true
	resp, err := req.RequestWith(ctx, s.side.client)
	if kerr.IsRetriable(err) {
		return nil // a new cluster briefly has no coordinator; joining will reveal any problem
	}
	if err != nil {
		return s.explain("ask about the group "+s.cfg.Group, withContextError(ctx, err))
	}
	for _, g := range resp.Groups {
		err := kerr.ErrorForCode(g.ErrorCode)
		if errors.Is(err, kerr.GroupAuthorizationFailed) ||
			err == nil && !allows(g.AuthorizedOperations, kmsg.ACLOperationRead) {
			return s.explain("the group "+s.cfg.Group, kerr.GroupAuthorizationFailed)
		}
	}
	return nil // the group does not exist yet, or uses another protocol
}

// topicConfig is how long a topic keeps its records.
type topicConfig struct {
	compacted bool
	retention time.Duration
	reported  bool // the broker reported the settings
}

func (s *Source) configs(ctx context.Context, topics ...string) (all map[string]topicConfig, err error) {
	retryWhileUnknown(ctx, func() error {
		all, err = s.askConfigs(ctx, topics)
		return err
	})
	return all, err
}

func (s *Source) askConfigs(ctx context.Context, topics []string) (map[string]topicConfig, error) {
	all, err := kadm.NewClient(s.side.client).DescribeTopicConfigs(ctx, topics...)
	if errors.Is(err, kerr.TopicAuthorizationFailed) {
		return map[string]topicConfig{}, nil // not fatal here; see maxRedelivery
	}
	if err != nil && len(all) == 0 {
		return nil, s.explain("ask how long the topics keep records", withContextError(ctx, err))
	}
	out := map[string]topicConfig{}
	for _, r := range all {
		if kerr.IsRetriable(r.Err) { // the broker is not ready, or does not know a new topic yet
			return nil, fmt.Errorf("kafka: ask how long the topic %s keeps records: %w", r.Name, r.Err)
		}
		c := topicConfig{reported: r.Err == nil}
		for _, x := range r.Configs {
			switch x.Key {
			case "cleanup.policy":
				c.compacted = strings.Contains(x.MaybeValue(), "compact")
			case "retention.ms":
				c.retention = retentionOf(x.MaybeValue())
			}
		}
		out[r.Name] = c
	}
	return out, nil
}

func retentionOf(text string) time.Duration {
	ms, err := strconv.ParseInt(text, 10, 64)
	if err != nil || ms < 0 || ms > int64(queue.Forever/time.Millisecond) {
		return queue.Forever
	}
	return time.Duration(ms) * time.Millisecond
}

// maxRedelivery ignores the Retry topic, because a record keeps its age there.
func (s *Source) maxRedelivery(ctx context.Context) (time.Duration, error) {
	if s.setupErr != nil || s.cfg.Retention > 0 {
		return s.cfg.Retention, s.setupErr
	}
	configs, err := s.configs(ctx, s.topics...)
	if err != nil {
		return 0, err
	}
	longest, err := s.longestOf(configs)
	s.noteLongest(longest)
	return longest, err
}

// longestOf returns how long any of the source's topics can keep a record.
func (s *Source) longestOf(configs map[string]topicConfig) (longest time.Duration, _ error) {
	for _, topic := range s.topics {
		switch c := configs[topic]; {
		case !c.reported:
			return 0, fmt.Errorf("kafka: the topic %s: %w: the broker does not say how long it keeps records; "+
				"grant the worker DESCRIBE_CONFIGS on the topic, or set Config.Retention", topic, queue.ErrSetup)
		case c.compacted:
			longest = queue.Forever
		default:
			longest = max(longest, c.retention)
		}
	}
	return longest, nil
}

const (
	day = 24 * time.Hour
	// usualRetention is the broker's default, log.retention.hours.
	usualRetention = 7 * day
)

// window is [queue.Traits].Window. It adds a day, because Kafka deletes only whole segments.
func (s *Source) window() time.Duration {
	if s.cfg.Retention > 0 {
		return s.cfg.Retention + day
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.longest > 0 && s.longest < queue.Forever {
		return s.longest + day
	}
	return usualRetention + day
}

// longestHoldUp is how long a message with an unknown outcome may hold up its key and its partition's position.
const longestHoldUp = 15 * time.Minute

// pendingBound is [queue.Traits].PendingBound.
func (s *Source) pendingBound() time.Duration {
	if s.cfg.Retry != "" {
		return day
	}
	return longestHoldUp
}

// checkConfigs rejects settings that would lose dead letters or retries, and learns how long the topics keep records.
func (s *Source) checkConfigs(ctx context.Context) error {
	configs, err := s.configs(ctx, s.allTopics()...)
	if err != nil {
		return err
	}
	var errs []error
	for _, topic := range []string{s.cfg.DeadLetter, s.cfg.Retry} {
		if configs[topic].compacted {
			errs = append(errs, fmt.Errorf("kafka: the topic %s: %w: "+
				"it is compacted, so of messages with one key all but the last would be lost; "+
				"set its cleanup.policy to delete", topic, queue.ErrSetup))
		}
	}
	longest, _ := s.longestOf(configs) // maxRedelivery reports the error.
	ofRetry := configs[s.cfg.Retry]
	if ofRetry.reported && !ofRetry.compacted && ofRetry.retention < min(longest, usualRetention) {
		errs = append(errs, fmt.Errorf("kafka: the topic %s: %w: "+
			"it keeps records for %v, so those that wait there could be lost; raise its retention.ms to that of "+
			"the consumed topic, or a week", s.cfg.Retry, queue.ErrSetup, ofRetry.retention))
	}
	s.noteLongest(longest)
	return errors.Join(errs...)
}

func (s *Source) noteLongest(longest time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.longest = longest
}
