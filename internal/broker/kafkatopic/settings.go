package kafkatopic

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/claimonce/claimonce/queue"
)

// Settings describes a topic's retention and compaction.
type Settings struct {
	Reported  bool // whether the broker returned the settings, which requires DESCRIBE_CONFIGS
	Compacted bool
	Retention time.Duration // retention.ms, or [queue.Forever] if the cleanup policy ignores it
	Segment   time.Duration // segment.ms, or 0 if the broker does not report it
}

// defaultSegment is Kafka's default value of segment.ms.
const defaultSegment = 7 * 24 * time.Hour

// MaxRecordAge returns how long the topic can keep a record, or [queue.Forever]. Kafka deletes a segment only when its
// newest record has expired, and that record can be segment.ms younger than the oldest one. See LogSegment.shouldRoll
// in Apache Kafka. An unlimited segment.ms counts as the default, because no window could cover it.
func (s Settings) MaxRecordAge() time.Duration {
	segment := cmp.Or(s.Segment, defaultSegment)
	if s.Retention > queue.Forever-segment {
		segment = defaultSegment
	}
	if s.Compacted || s.Retention > queue.Forever-segment {
		return queue.Forever
	}
	return s.Retention + segment
}

// minDeadLetterRetention is long enough for a dead letter to survive a weekend before an operator sees it.
const minDeadLetterRetention = 3 * 24 * time.Hour

// IsShortForDeadLetters reports whether a dead letter could expire before anybody has looked at it.
func (s Settings) IsShortForDeadLetters() bool {
	return s.Retention > 0 && s.Retention < minDeadLetterRetention
}

// ReadSettings returns the settings of each topic. It avoids kadm, which returns no results at all if access to any one
// topic is denied.
func ReadSettings(ctx context.Context, client kmsg.Requestor, topics ...string) (map[string]Settings, error) {
	req := kmsg.NewPtrDescribeConfigsRequest()
	for _, topic := range topics {
		r := kmsg.NewDescribeConfigsRequestResource()
		r.ResourceType = kmsg.ConfigResourceTypeTopic
		r.ResourceName = topic
		req.Resources = append(req.Resources, r)
	}
	resp, err := req.RequestWith(ctx, client)
	if err != nil {
		return nil, err
	}
	byTopic := map[string]Settings{}
	for _, r := range resp.Resources {
		switch err := kerr.ErrorForCode(r.ErrorCode); {
		case err == nil:
			byTopic[r.ResourceName] = parseSettings(r.Configs)
		case kerr.IsRetriable(err): // The broker is not ready, or does not know about a new topic yet.
			return nil, fmt.Errorf("the topic %s: %w", r.ResourceName, err)
		}
	}
	return byTopic, nil
}

func parseSettings(configs []kmsg.DescribeConfigsResponseResourceConfig) Settings {
	s := Settings{Reported: true}
	deletes := true
	for _, c := range configs {
		var value string
		if c.Value != nil {
			value = *c.Value
		}
		switch c.Name {
		case "cleanup.policy":
			s.Compacted = strings.Contains(value, "compact")
			// An empty policy keeps records forever. See CLEANUP_POLICY_DOC in Kafka 4.2's TopicConfig.java.
			deletes = c.Value == nil || strings.Contains(strings.ToLower(value), "delete")
		case "retention.ms":
			s.Retention = parseMillis(value)
		case "segment.ms":
			if value != "" {
				s.Segment = parseMillis(value)
			}
		}
	}
	if !deletes {
		s.Retention = queue.Forever
	}
	return s
}

func parseMillis(text string) time.Duration {
	ms, err := strconv.ParseInt(text, 10, 64)
	if err != nil || ms < 0 || ms > int64(queue.Forever/time.Millisecond) {
		return queue.Forever
	}
	return time.Duration(ms) * time.Millisecond
}
