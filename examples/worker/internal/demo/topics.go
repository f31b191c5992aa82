package demo

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// makeTopics creates missing topics with the brokers' default replication and retention.
func makeTopics(ctx context.Context, client *kgo.Client, names ...string) error {
	admin := kadm.NewClient(client)
	there, err := admin.ListTopics(ctx, names...)
	if err != nil {
		return err
	}
	missing := slices.DeleteFunc(names, there.Has)
	if len(missing) == 0 {
		return nil
	}
	made, err := admin.CreateTopics(ctx, partitions, -1, nil, missing...)
	for _, topic := range made {
		if !errors.Is(topic.Err, kerr.TopicAlreadyExists) { // another worker was faster
			err = errors.Join(err, topic.Err)
		}
	}
	if err != nil {
		return err
	}
	return awaitTopics(ctx, client, missing)
}

// awaitTopics waits until every broker knows the topics. Brokers learn of a new topic with a delay.
func awaitTopics(ctx context.Context, client *kgo.Client, names []string) error {
	req := kmsg.NewPtrMetadataRequest()
	for _, name := range names {
		topic := kmsg.NewMetadataRequestTopic()
		topic.Topic = &name
		req.Topics = append(req.Topics, topic)
	}
	unknown := func(t kmsg.MetadataResponseTopic) bool { return t.ErrorCode == kerr.UnknownTopicOrPartition.Code }
	for _, broker := range client.DiscoveredBrokers() {
		for {
			resp, err := req.RequestWith(ctx, broker)
			if err != nil {
				return err
			}
			if !slices.ContainsFunc(resp.Topics, unknown) {
				break
			}
			select {
			case <-time.After(50 * time.Millisecond):
			case <-ctx.Done():
				return context.Cause(ctx)
			}
		}
	}
	return nil
}
