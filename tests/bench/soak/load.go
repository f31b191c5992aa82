package soak

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/tests/bench/task"
)

// This file generates the messages of the soak test, which looks for leaks in a worker under a long, steady load.

// A Request is the body of a generated message.
type Request struct {
	Number int    `json:"number"`
	Do     string `json:"do,omitempty"`
}

// These values of Request.Do keep the worker's less common code paths exercised throughout the run.
const (
	doUnavailable = "unavailable" // the first attempt fails before any effect
	doDecline     = "decline"     // fails permanently, and is dead-lettered
	doLarge       = "large"       // returns a result that takes several DynamoDB write units to store
)

// A generatedMessage is one message in the test load. Even-numbered messages go to SQS and odd-numbered ones to Kafka.
// Out of every 100 messages on a transport, ten are sent twice, one fails on its first attempt, one is declined, one
// has a large result, and one has no idempotency key.
type generatedMessage struct {
	request Request
	key     string // idempotency key; empty if the message has none
	copies  int
}

func (m generatedMessage) body() string {
	return fmt.Sprintf(`{"number":%d,"do":%q}`, m.request.Number, m.request.Do)
}

func generateMessage(n int) generatedMessage {
	m := generatedMessage{request: Request{Number: n}, key: fmt.Sprintf("0194f6a0-0000-4000-8000-%012d", n), copies: 1}
	switch k := n / 2 % 100; {
	case k == 0:
		m.request.Do = doUnavailable
	case k == 1:
		m.request.Do = doDecline
	case k == 2:
		m.request.Do = doLarge
	case k == 3:
		m.key = ""
	case k >= 90:
		m.copies = 2
	}
	return m
}

// expectsEffect reports whether the message must take effect.
func (m generatedMessage) expectsEffect() bool { return m.key != "" && m.request.Do != doDecline }

// handleLoadRequest is the logic shared by both handlers. A nil error means that the operation took effect.
func handleLoadRequest(op *dedupe.Operation, r Request) (string, error) {
	switch {
	case r.Do == doDecline:
		return "", dedupe.Permanent(fmt.Errorf("request %d was declined", r.Number))
	case r.Do == doUnavailable && op.Attempt() == 1:
		return "", dedupe.NotCommitted(fmt.Errorf("request %d: provider unavailable", r.Number))
	case r.Do == doLarge:
		return strings.Repeat("large ", 1000), nil
	}
	return "done", nil
}

// A loadSender sends the generated messages and tracks which operations are expected to take effect.
type loadSender struct {
	queue   *sqs.Client
	url     string
	topic   *kgo.Client
	next    int
	records int // number of Kafka records sent
	want    EffectChecksum
}

func newSender(queue, topic task.Task) (*loadSender, error) {
	client, err := kgo.NewClient(kgo.SeedBrokers(topic.Brokers...), kgo.DefaultProduceTopic(topic.Topic))
	if err != nil {
		return nil, fmt.Errorf("creating the Kafka client: %w", err)
	}
	return &loadSender{queue: sqs.NewFromConfig(queue.AWSConfig()), url: queue.QueueURL, topic: client}, nil
}

// sendAtRate sends rate messages per second until ctx is done, catching up if a slow call puts it behind schedule.
func (s *loadSender) sendAtRate(ctx context.Context, rate int) error {
	// Use an interval that does not line up with the sampling interval. Otherwise the samples would always catch the
	// worker in the same phase, either busy or idle.
	start, tick := time.Now(), time.NewTicker(97*time.Millisecond)
	defer tick.Stop()
	for sent := 0; ; {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		for due := int(time.Since(start).Seconds() * float64(rate)); sent < due; sent += 10 {
			if err := s.sendBatch(context.WithoutCancel(ctx)); err != nil {
				return err
			}
		}
	}
}

// sendBatch sends five messages to the queue and five to the topic, plus any duplicates.
func (s *loadSender) sendBatch(ctx context.Context) error {
	var entries []types.SendMessageBatchRequestEntry
	var records []*kgo.Record
	for range 10 {
		m := generateMessage(s.next)
		s.next++
		if m.expectsEffect() {
			s.want.add(m.request.Number)
		}
		for range m.copies {
			if m.request.Number%2 == 0 {
				entries = append(entries, m.sqsEntry(len(entries)))
			} else {
				records = append(records, m.kafkaRecord())
			}
		}
	}
	out, err := s.queue.SendMessageBatch(ctx, &sqs.SendMessageBatchInput{QueueUrl: &s.url, Entries: entries})
	if err != nil {
		return fmt.Errorf("sending to the queue: %w", err)
	}
	if len(out.Failed) > 0 {
		return fmt.Errorf("the queue rejected %d messages", len(out.Failed))
	}
	if err := s.topic.ProduceSync(ctx, records...).FirstErr(); err != nil {
		return fmt.Errorf("sending to the topic: %w", err)
	}
	s.records += len(records)
	return nil
}

func (m generatedMessage) sqsEntry(id int) types.SendMessageBatchRequestEntry {
	e := types.SendMessageBatchRequestEntry{Id: aws.String(strconv.Itoa(id)), MessageBody: aws.String(m.body())}
	if m.key != "" {
		e.MessageAttributes = map[string]types.MessageAttributeValue{
			task.KeyAttribute: {DataType: aws.String("String"), StringValue: &m.key},
		}
	}
	return e
}

func (m generatedMessage) kafkaRecord() *kgo.Record {
	r := &kgo.Record{Key: []byte(strconv.Itoa(m.request.Number % 1000)), Value: []byte(m.body())}
	if m.key != "" {
		r.Headers = []kgo.RecordHeader{{Key: task.KeyAttribute, Value: []byte(m.key)}}
	}
	return r
}
