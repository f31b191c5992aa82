package main

import (
	"context"
	"errors"
	"strconv"
	"time"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/claimonce/claimonce/internal/retry"
)

const partitions = 12

// makeTopics creates the topics and shortens the group's session, so a killed worker's partitions soon move on.
func (s *scene) makeTopics(ctx context.Context) error {
	admin := kadm.NewClient(s.admin)
	for topic, n := range map[string]int32{s.name: partitions, s.name + ".dead": 1} {
		for {
			_, err := admin.CreateTopic(ctx, n, 1, nil, topic)
			if err == nil || errors.Is(err, kerr.TopicAlreadyExists) {
				break
			}
			// A node that has just started refuses the replication factor.
			if !errors.Is(err, kerr.InvalidReplicationFactor) || !retry.Sleep(ctx, time.Second) {
				return err
			}
		}
	}
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	r := kmsg.NewIncrementalAlterConfigsRequestResource()
	r.ResourceType, r.ResourceName = kmsg.ConfigResourceTypeGroupConfig, s.name
	timeouts := map[string]string{"consumer.session.timeout.ms": "3000", "consumer.heartbeat.interval.ms": "500"}
	for name, v := range timeouts {
		c := kmsg.NewIncrementalAlterConfigsRequestResourceConfig()
		c.Name, c.Value = name, &v
		r.Configs = append(r.Configs, c)
	}
	req.Resources = append(req.Resources, r)
	_, err := req.RequestWith(ctx, s.admin)
	return err
}

// backlog counts the unfinished work: the queue's messages, hidden ones included, and the topic's uncommitted records.
// written is the number of records in the topic.
func (s *scene) backlog(ctx context.Context) (queue, topic, written int64, err error) {
	out, err := s.messages.GetQueueAttributes(ctx, &awssqs.GetQueueAttributesInput{
		QueueUrl: &s.queue, AttributeNames: []types.QueueAttributeName{types.QueueAttributeNameAll},
	})
	if err != nil {
		return 0, 0, 0, err
	}
	for _, name := range []types.QueueAttributeName{
		types.QueueAttributeNameApproximateNumberOfMessages,
		types.QueueAttributeNameApproximateNumberOfMessagesNotVisible,
		types.QueueAttributeNameApproximateNumberOfMessagesDelayed,
	} {
		n, _ := strconv.ParseInt(out.Attributes[string(name)], 10, 64) // absent is none
		queue += n
	}
	admin := kadm.NewClient(s.admin)
	ends, err := admin.ListEndOffsets(ctx, s.name)
	if err != nil {
		return queue, 0, 0, err
	}
	done, err := admin.FetchOffsets(ctx, s.name)
	if err != nil {
		return queue, 0, 0, err
	}
	for p := range int32(partitions) {
		end, _ := ends.Lookup(s.name, p)
		topic += end.Offset
		written += end.Offset
		if at, ok := done.Lookup(s.name, p); ok {
			topic -= at.At
		}
	}
	return queue, topic, written, nil
}
