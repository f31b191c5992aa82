package sqs_test

import (
	"context"
	"encoding/json"
	"errors"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	adapter "github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/broker/strictcheck"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// runAWSCommand makes the calls that the AWS CLI would make for the command in text.
func (h *harness) runAWSCommand(text string) {
	h.t.Helper()
	const target = ` --region \S+ --endpoint-url http://[^/ ]+ ` // The queue is an emulator's.
	match := regexp.MustCompile(`aws sqs create-queue` + target + `--queue-name (\S+) --attributes (\S+) && ` +
		`aws sqs set-queue-attributes` + target + `--queue-url (\S+) --attributes '(.+)'$`).FindStringSubmatch(text)
	if match == nil {
		h.t.Fatalf("got %q, want a command at its end", text)
	}
	attributes := map[string]string{}
	for pair := range strings.SplitSeq(match[2], ",") {
		name, value, _ := strings.Cut(pair, "=")
		attributes[name] = value
	}
	h.makeQueue(match[1], attributes)
	in := &sqs.SetQueueAttributesInput{QueueUrl: &match[3]}
	basetest.Must(h.t, json.Unmarshal([]byte(match[4]), &in.Attributes))
	_, err := h.client.SetQueueAttributes(h.t.Context(), in)
	basetest.Must(h.t, err)
}

func TestStrictCheckPrintsTheCommandThatAddsADeadLetterQueue(t *testing.T) {
	for name, attributes := range map[string]map[string]string{
		"refunds": nil, "refunds.fifo": {"FifoQueue": "true"}, strings.Repeat("r", 80): nil,
	} {
		inBubble(t, func(t *testing.T, h *harness) {
			h.queue = h.makeQueue(name, attributes)
			source, ctx := h.open(adapter.Config{}), strictcheck.With(t.Context())
			err := source.Check(ctx)
			if !errors.Is(err, queue.ErrMisconfigured) {
				t.Fatalf("%s: got %v, want ErrMisconfigured", name, err)
			}
			h.runAWSCommand(err.Error())
			elapse(2 * time.Minute) // A Lambda function keeps its source, and checks it again.
			basetest.Must(t, source.Check(ctx))
		})
	}
}

func TestShorterDeadLetterRetentionIsOnlyLogged(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		short := h.makeQueue("short", map[string]string{"MessageRetentionPeriod": "3600"})
		basetest.Must(t, h.open(adapter.Config{DeadLetterURL: short}).Check(strictcheck.With(t.Context())))
		if got := h.log.String(); !strings.Contains(got, "ERROR") || !strings.Contains(got, "MessageRetentionPeriod") {
			t.Errorf("got the log %q, want an error about the retention period", got)
		}
	})
}

// runJobs runs a repeatable job on a queue for an hour, and returns how often it ran.
func (h *harness) runJobs(url string, cfg adapter.Config, result error) int64 {
	h.t.Helper()
	source, err := adapter.New(h.client, url, cfg)
	basetest.Must(h.t, err)
	var runs atomic.Int64
	handler := consumer.Job(func(context.Context, any) error {
		runs.Add(1)
		return result
	})
	worker, err := workertest.NewConsumer("mail", source, workertest.NewStore(), handler,
		consumer.Config{Recovery: dedupe.AtLeastOnce()})
	basetest.Must(h.t, err)
	ctx, cancel := context.WithTimeout(h.t.Context(), time.Hour)
	defer cancel()
	basetest.Must(h.t, worker.Run(ctx))
	return runs.Load()
}

func (h *harness) putJob(url string) {
	h.put(url, "{}", values{queue.DefaultKeyAttribute: value("String", "j-1")})
}

func TestTwoCopiesDoNotTakeTurnsAfterPermanent(t *testing.T) {
	withAttributes(t, map[string]string{"RedrivePolicy": ""}, func(t *testing.T, h *harness) {
		h.putJob(h.queue)
		h.putJob(h.queue)
		basetest.WantEqual(t, "runs", h.runJobs(h.queue, adapter.Config{}, dedupe.Permanent(errors.New("no"))), 1)
		h.wantLeft(2)
	})
}

func TestWorkerNeverRunsAnotherQueuesDeadLetter(t *testing.T) {
	for name, deadLetter := range map[string]func(h *harness){
		"written by a worker": func(h *harness) {
			h.runJobs(h.queue, adapter.Config{}, dedupe.Permanent(errors.New("no")))
		},
		"moved by SQS": func(h *harness) {
			h.setReceiveLimit(1)
			for range 2 {
				_, err := h.client.ReceiveMessage(h.t.Context(), &sqs.ReceiveMessageInput{QueueUrl: &h.queue})
				basetest.Must(h.t, err)
				elapse(time.Minute)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, h *harness) {
				h.putJob(h.queue)
				deadLetter(h)
				basetest.WantEqual(t, "runs", h.runJobs(h.dead, adapter.Config{}, nil), 0)
				basetest.WantEqual(t, "dead letters", len(h.server.Messages("work-dead")), 1)

				last := h.makeQueue("last", nil)
				basetest.WantEqual(t, "runs", h.runJobs(h.dead, adapter.Config{DeadLetterURL: last}, nil), 0)
				reason := h.fetch(last).MessageAttributes[deadletter.AttributeReason]
				basetest.WantEqual(t, "the reason", *reason.StringValue, deadletter.OtherQueue)
			})
		})
	}
}

func TestDeadLetterThatIsCopiedBackToItsOwnQueueRuns(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.putJob(h.queue)
		h.runJobs(h.queue, adapter.Config{}, dedupe.Permanent(errors.New("no")))
		h.put(h.queue, "{}", h.fetch(h.dead).MessageAttributes)
		basetest.WantEqual(t, "runs", h.runJobs(h.queue, adapter.Config{}, nil), 1)
	})
}

func TestAdoptDoesNotTakeItsOwnDeadLetterQueueForAnotherQueue(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s, arn := h.open(adapter.Config{}), h.arnOf(h.queue)
		ordinary := []types.Message{{}}
		movedBack := []types.Message{{Attributes: map[string]string{"DeadLetterQueueSourceArn": h.arnOf(h.dead)}}}

		restore := h.server.Inject(awstest.Throttle("GetQueueAttributes"))
		_, err := s.Adopt(t.Context(), arn, ordinary)
		basetest.Must(t, err)
		if msgs, err := s.Adopt(t.Context(), arn, movedBack); err == nil {
			t.Errorf("got the origin %q while the redrive policy is unknown, want an error", msgs[0].DeadLetterOf)
		}

		restore()
		msgs, err := s.Adopt(t.Context(), arn, movedBack)
		basetest.Must(t, err)
		basetest.WantEqual(t, "the origin", msgs[0].DeadLetterOf, "")
	})
}
