package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/tests/bench/byhand"
	"github.com/claimonce/claimonce/tests/bench/task"
)

// An sqsSubscriber stands in for Watermill's SQS subscriber in the benchmarks and follows its documented behavior. Each
// worker receives its own messages, processes them sequentially, and deletes them individually. It receives ten
// messages at a time, whereas Watermill's default is one.
type sqsSubscriber struct {
	client  *sqs.Client
	workers int
	stop    context.CancelFunc
	running sync.WaitGroup
}

func newSubscriber(cfg aws.Config, workers int) *sqsSubscriber {
	return &sqsSubscriber{client: sqs.NewFromConfig(cfg), workers: workers}
}

// Subscribe implements [message.Subscriber].
func (s *sqsSubscriber) Subscribe(ctx context.Context, queueURL string) (<-chan *message.Message, error) {
	if s.stop != nil {
		return nil, errors.New("already subscribed")
	}
	ctx, s.stop = context.WithCancel(ctx)
	out := make(chan *message.Message)
	for range s.workers {
		s.running.Go(func() { s.receiveLoop(ctx, queueURL, out) })
	}
	go func() {
		s.running.Wait()
		close(out)
	}()
	return out, nil
}

// Close implements [message.Subscriber].
func (s *sqsSubscriber) Close() error {
	if s.stop != nil {
		s.stop()
	}
	s.running.Wait()
	return nil
}

func (s *sqsSubscriber) receiveLoop(ctx context.Context, url string, out chan<- *message.Message) {
	for ctx.Err() == nil {
		got, err := s.client.ReceiveMessage(ctx, &sqs.ReceiveMessageInput{
			QueueUrl: &url, MaxNumberOfMessages: 10, WaitTimeSeconds: 20, MessageAttributeNames: []string{"All"},
		})
		if err != nil {
			if ctx.Err() == nil {
				fmt.Fprintln(os.Stderr, err)
			}
			continue
		}
		for _, m := range got.Messages {
			if !s.deliverAndAwaitAck(ctx, url, m, out) {
				break
			}
		}
	}
}

// deliverAndAwaitAck passes m to the router and reports whether it was acked and deleted. Once the router has accepted
// the message, the call waits for the result even during shutdown.
func (s *sqsSubscriber) deliverAndAwaitAck(
	ctx context.Context, url string, m types.Message, out chan<- *message.Message,
) bool {
	msg := message.NewMessage(aws.ToString(m.MessageId), []byte(aws.ToString(m.Body)))
	msg.Metadata[task.KeyAttribute] = byhand.IdempotencyKey(m)
	msg.SetContext(context.WithoutCancel(ctx))
	select {
	case out <- msg:
	case <-ctx.Done():
		return false
	}
	select {
	case <-msg.Acked():
	case <-msg.Nacked():
		return false
	}
	_, err := s.client.DeleteMessage(context.WithoutCancel(ctx), &sqs.DeleteMessageInput{
		QueueUrl: &url, ReceiptHandle: m.ReceiptHandle,
	})
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return false
	}
	return true
}
