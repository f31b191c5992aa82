package producer_test

import (
	"context"
	"encoding/hex"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/producer"
)

// This file tests destinations whose size limit is lower than the sender expects.

const smallLimit = "262144"

// bulkyInvoices returns jobs of about size bytes each, which compress to no less than half of that.
func bulkyInvoices(n, size int) []producer.Job[Invoice] {
	jobs, text := invoices(n), hex.EncodeToString(basetest.IncompressibleBytes(n*size/2))
	for i := range jobs {
		jobs[i].Body.To = text[i*size : (i+1)*size]
	}
	return jobs
}

// A smallTopic has a limit of smallLimit, and takes 5 milliseconds for each write.
type smallTopic struct {
	broker

	cluster *kfake.Cluster
	isDown  atomic.Bool
}

func newSmallTopic(t *testing.T) *smallTopic {
	t.Helper()
	s := &smallTopic{}
	s.cluster, s.broker = newFakeTopic(t)
	s.to = "small"
	basetest.Must(t, s.cluster.CreateTopic(s.to, 1, map[string]string{"max.message.bytes": smallLimit}))
	s.cluster.ControlKey(kmsg.Produce.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
		s.cluster.KeepControl()
		s.cluster.SleepControl(func() { time.Sleep(5 * time.Millisecond) })
		return nil, nil, s.isDown.Load()
	})
	return s
}

func (s *smallTopic) length() int { return int(s.cluster.PartitionInfo(s.to, 0).HighWatermark) }

func newSmallQueue(t *testing.T, server *awstest.Server) broker {
	t.Helper()
	client := newSQSClient(server)
	b := newQueue(t, client, "jobs")
	_, err := client.SetQueueAttributes(t.Context(), &awssqs.SetQueueAttributesInput{
		QueueUrl: &b.to, Attributes: map[string]string{"MaximumMessageSize": smallLimit},
	})
	basetest.Must(t, err)
	return b
}

// The limit applies to a batch, and resending its jobs one at a time takes longer than the timeout of a write.
func TestSmallJobsReachATopicThatRejectsTheirBatch(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		topic := newSmallTopic(t)
		basetest.Must(t, producer.Enqueue(t.Context(), topic.sender, topic.to, bulkyInvoices(4000, 500)...))
		basetest.WantEqual(t, "records", topic.length(), 4000)
	})
}

func TestResendingStopsWhenItIsInterrupted(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		interrupt func(topic *smallTopic, cancel func())
		within    time.Duration
	}{
		"cancel": {func(_ *smallTopic, cancel func()) { cancel() }, 0},
		"close": {func(topic *smallTopic, _ func()) {
			_ = topic.sender.(*kafka.Sender).Close(context.Background())
		}, 100 * time.Millisecond},
		"outage": {func(topic *smallTopic, _ func()) { topic.isDown.Store(true) }, 20 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				topic, done := newSmallTopic(t), make(chan error, 1)
				go func() { done <- producer.Enqueue(ctx, topic.sender, topic.to, bulkyInvoices(1500, 500)...) }()
				for topic.length() < 20 {
					time.Sleep(time.Millisecond)
				}
				before, start := topic.length(), time.Now()
				c.interrupt(topic, cancel)
				err := <-done
				took := time.Since(start)
				time.Sleep(time.Minute)
				if more := topic.length() - before; more > 2 || took > c.within {
					t.Errorf("got %d more records and a return after %v, want at most 2 and %v", more, took, c.within)
				}
				wantError(t, err, "safe to repeat the call")
				if errors.Is(err, dedupe.ErrMisconfigured) || strings.Contains(err.Error(), " of 1500") {
					t.Errorf("got %v, want an error that blames neither the topic nor a job", err)
				}
			})
		})
	}
}

func TestSmallJobsReachAQueueThatRejectsTheirBatch(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server := awstest.New()
		b := newSmallQueue(t, server)
		basetest.Must(t, producer.Enqueue(t.Context(), b.sender, b.to, bulkyInvoices(30, 100<<10)...))
		basetest.WantEqual(t, "messages", len(server.Messages("jobs")), 30)
	})
}

func TestJobThatTheBrokerRejectsIsNamed(t *testing.T) {
	t.Parallel()
	jobs := invoices(100)
	jobs[42].Body = bulkyInvoices(1, 700<<10)[0].Body
	wantNamed := func(t *testing.T, b broker, stored func() int) {
		t.Helper()
		err := producer.Enqueue(t.Context(), b.sender, b.to, jobs...)
		wantError(t, err, "job 43 of 100")
		basetest.WantEqual(t, "jobs that the error names", strings.Count(err.Error(), " of 100"), 1)
		basetest.WantEqual(t, "stored jobs", stored(), 99)
	}
	synctest.Test(t, func(t *testing.T) {
		topic := newSmallTopic(t)
		wantNamed(t, topic.broker, topic.length)
	})
	synctest.Test(t, func(t *testing.T) {
		server := awstest.New()
		wantNamed(t, newSmallQueue(t, server), func() int { return len(server.Messages("jobs")) })
	})
}

// A job that is alone in its request must not keep the call from sending the jobs after it.
func TestErrorNamesTheFirstFiveRejectedJobsAndCountsTheRest(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server := awstest.New()
		b := newSmallQueue(t, server)
		err := producer.Enqueue(t.Context(), b.sender, b.to, append(bulkyInvoices(7, 600<<10), invoices(8)[7])...)
		wantError(t, err, "job 1 of 8", "job 5 of 8", "2 more were rejected")
		basetest.WantEqual(t, "messages", len(server.Messages("jobs")), 1)
	})
}
