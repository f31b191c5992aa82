package localtest

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"strconv"
	"sync/atomic"
	"time"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/internal/retry"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store/dynamo"
)

// Send puts messages into the queue, with their bodies and text attributes. Make them with consumertest.Message.
func (s *Stack) Send(messages ...queue.Message) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), patience)
	defer cancel()
	for _, m := range messages {
		attributes := map[string]types.MessageAttributeValue{}
		for _, a := range m.Attributes {
			attributes[a.Name] = types.MessageAttributeValue{DataType: new("String"), StringValue: new(string(a.Value))}
		}
		_, err := s.sqs.SendMessage(ctx, &awssqs.SendMessageInput{
			QueueUrl: &s.QueueURL, MessageBody: new(string(m.Body)), MessageAttributes: attributes,
		})
		s.must("send a message", err)
	}
}

// Run runs your worker until the queue is empty, and then stops it. Handlers run concurrently, as in production.
//
// It replaces the config's Source and Store, and nothing else: a Ledger.Sender sends to wherever it points.
// Without a Logger, the worker's log goes to the test's log.
//
// A message whose type no route lists fails the test at once, because it would wait 30 minutes for a deploy.
func (s *Stack) Run(cfg consumer.Config) {
	s.t.Helper()
	records, err := dynamo.New(s.dynamo, s.Table, dynamo.Config{})
	s.must("open the table", err)
	cfg.Source, cfg.Store = s.source(s.QueueURL), records
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.NewTextHandler(s.t.Output(), nil)))

	ctx, stop := context.WithCancel(s.t.Context())
	var unknownType atomic.Pointer[error]
	observe := cfg.Observe
	cfg.Observe = func(ctx context.Context, e consumer.Event) {
		if e.Refused == deadletter.UnknownOperation && e.Disposition == queue.Nacked {
			unknownType.Store(&e.Err)
			stop()
		}
		if observe != nil {
			observe(ctx, e)
		}
	}
	ended := make(chan error, 1)
	go func() {
		ended <- consumer.Run(ctx, cfg)
		stop() // A worker that cannot start ends the wait.
	}()
	defer func() { // It is deferred, because the wait may end the test.
		s.t.Helper()
		stop()
		s.must("run the worker", <-ended)
		if err := unknownType.Load(); err != nil {
			s.must("a message waits for a deploy; add its route, or test that type with package consumertest", *err)
		}
	}()
	s.wait(ctx)
}

// Wait returns when the queue is empty. It is for a worker that you have started yourself.
func (s *Stack) Wait() {
	s.t.Helper()
	s.wait(s.t.Context())
}

func (s *Stack) wait(until context.Context) {
	s.t.Helper()
	deadline := time.Now().Add(patience)
	for empty := 0; empty < 2 && retry.Sleep(until, 50*time.Millisecond); { // One count can miss a message on the move.
		empty++
		//nolint:contextcheck // A count that until cuts off would fail the test.
		if left := s.count(s.QueueURL); left > 0 && time.Now().After(deadline) {
			s.t.Fatalf("localtest: %d messages are still in the queue after a minute; the worker's log says why", left)
		} else if left > 0 {
			empty = 0
		}
	}
}

// DeadLetters returns the dead letters, and leaves them in their queue. DeadFor holds the reason of each.
func (s *Stack) DeadLetters() (letters []queue.Message) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), patience)
	defer cancel()
	source, want := s.source(s.deadURL), s.count(s.deadURL)
	var err error
	for err == nil && len(letters) < want {
		var got []*queue.Message
		got, err = source.Receive(ctx, want-len(letters))
		for _, m := range got {
			letters = append(letters, *m)
		}
	}
	s.must("read the dead letters", errors.Join(err, source.Close(ctx)))
	return letters
}

func (s *Stack) source(url string) *sqs.Source {
	s.t.Helper()
	// A stop waits for the running poll, so polls are short.
	source, err := sqs.New(s.sqs, url, sqs.Config{Envelope: s.Envelope, WaitTime: time.Second})
	s.must("open a queue", err)
	return source
}

// count includes the messages that are running or wait for a retry.
func (s *Stack) count(url string) (all int) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), patience)
	defer cancel()
	attributes := s.attributes(ctx, url)
	for _, kind := range []string{"", "NotVisible", "Delayed"} {
		n, _ := strconv.Atoi(attributes["ApproximateNumberOfMessages"+kind]) // A server may leave a count out.
		all += n
	}
	return all
}
