//go:build long

package sqs_test

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	adapter "github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/internal/testkit/subprocess"
	"github.com/claimonce/claimonce/localstack/awstest"
)

// serveVariable is the environment variable that makes the test binary run as an SQS server. The server needs its own
// process because lost responses can rarely be reproduced with an in-process server.
const serveVariable = "CLAIMONCE_TEST_SERVES"

func TestMain(m *testing.M) {
	slog.SetDefault(slog.New(slog.DiscardHandler))
	if os.Getenv(serveVariable) == "" {
		os.Exit(m.Run())
	}
	l, err := awstest.New().Listen("127.0.0.1:0")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	_, _ = io.WriteString(os.Stdout, l.URL()+"\n")
	_, _ = io.Copy(io.Discard, os.Stdin) // Block until the parent test closes stdin.
}

// startServerProcess starts an SQS server in a subprocess, which runs until the test ends.
func startServerProcess(t *testing.T) (endpoint string) {
	t.Helper()
	server := exec.CommandContext(t.Context(), os.Args[0])
	server.Env = append(os.Environ(), serveVariable+"=1")
	endpoint, err := subprocess.StartInTest(t, server).ReadLine()
	if err != nil {
		t.Fatalf("reading the server's address: %v", err)
	}
	return endpoint
}

// Before smithy-go 1.31.2, the SDK could drop responses from a fast server, which made this test lose 40 to 250
// messages. The visibility timeout outlasts the test, so a redelivery cannot mask a lost message.
func TestNoBatchIsLost(t *testing.T) {
	t.Parallel()
	const messages = 15_000
	client := sqs.New(sqs.Options{
		Region: "eu-west-1", BaseEndpoint: aws.String(startServerProcess(t)),
		Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
	})
	queue := fill(t, client, messages)
	s, err := adapter.New(client, queue, adapter.Config{VisibilityTimeout: 12 * time.Hour, WaitTime: time.Second})
	if err != nil {
		t.Fatal(err)
	}
	seen := consumeAll(t, s, messages)
	if err := s.Close(t.Context()); err != nil {
		t.Error(err)
	}
	unseen := 0
	for i := range messages {
		switch seen[bodyOf(i)] {
		case 0:
			unseen++
		case 1:
		default:
			t.Errorf("message %d was received again before its visibility timeout expired", i)
		}
	}
	hidden := inFlightCount(t, client, queue)
	if unseen > 0 || hidden != "0" {
		t.Errorf("%d of %d messages were never received and %s are still in flight: responses were lost",
			unseen, messages, hidden)
	}
}

func inFlightCount(t *testing.T, client *sqs.Client, queue string) string {
	t.Helper()
	out, err := client.GetQueueAttributes(t.Context(), &sqs.GetQueueAttributesInput{
		QueueUrl: &queue,
		AttributeNames: []types.QueueAttributeName{
			types.QueueAttributeNameApproximateNumberOfMessagesNotVisible,
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	return out.Attributes[string(types.QueueAttributeNameApproximateNumberOfMessagesNotVisible)]
}

// bodyOf returns the body of message i. It is padded so that a response with ten messages takes more than one network
// read, because shorter responses do not trigger the bug.
func bodyOf(i int) string { return strconv.Itoa(i) + strings.Repeat(".", 1000) }

// fill creates a queue that contains the given number of messages.
func fill(t *testing.T, client *sqs.Client, messages int) (queue string) {
	t.Helper()
	made, err := client.CreateQueue(t.Context(), &sqs.CreateQueueInput{QueueName: aws.String("work")})
	if err != nil {
		t.Fatal(err)
	}
	for i := 0; i < messages; i += 10 {
		in := &sqs.SendMessageBatchInput{QueueUrl: made.QueueUrl}
		for j := range 10 {
			in.Entries = append(in.Entries, types.SendMessageBatchRequestEntry{
				Id: aws.String(strconv.Itoa(j)), MessageBody: aws.String(bodyOf(i + j)),
			})
		}
		if out, err := client.SendMessageBatch(t.Context(), in); err != nil || len(out.Failed) > 0 {
			t.Fatalf("got %+v, %v", out, err)
		}
	}
	return *made.QueueUrl
}

// consumeAll imitates a consumer by receiving in one goroutine and acking in many. It stops when all messages have
// arrived or a receive times out, and returns the number of deliveries of each body.
func consumeAll(t *testing.T, s *adapter.Source, messages int) map[string]int {
	t.Helper()
	seen := map[string]int{}
	var acks sync.WaitGroup
	defer acks.Wait()
	slots := make(chan struct{}, 64)
	for total := 0; total < messages; {
		// This timeout is reached only if messages were lost.
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		got, err := s.Receive(ctx, 10)
		ended := ctx.Err() != nil
		cancel()
		if err != nil {
			t.Errorf("after %d messages: %v", total, err)
		}
		if ended {
			break
		}
		for _, m := range got {
			seen[string(m.Body)]++
			total++
			slots <- struct{}{}
			acks.Go(func() {
				defer func() { <-slots }()
				if err := s.Ack(t.Context(), m); err != nil {
					t.Error(fmt.Errorf("ack: %w", err))
				}
			})
		}
	}
	return seen
}
