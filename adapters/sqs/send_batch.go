package sqs

import (
	"context"
	"fmt"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/queue"
)

// sendBatch sends posts in one call, retries transient failures, and returns each post's result.
func (s *Sender) sendBatch(ctx context.Context, queue string, posts []post) []error {
	errs := make([]error, len(posts))
	report := func(i int, err error) { errs[i] = s.explain(queue, err) }
	repeatEntries(ctx, s.log.With("queue", nameOf(queue)), make([]string, len(posts)), report,
		func(ctx context.Context, open []int) (answer, error) {
			in := &sqs.SendMessageBatchInput{QueueUrl: &queue}
			for p, i := range open {
				e := posts[i].entry
				e.Id = position(p)
				in.Entries = append(in.Entries, e)
			}
			return s.call(ctx, in)
		})
	return errs
}

// call splits a batch that the server rejects as too long. Some servers have a lower limit than AWS.
func (s *Sender) call(ctx context.Context, in *sqs.SendMessageBatchInput) (answer, error) {
	out, err := s.client.SendMessageBatch(ctx, in)
	if n := len(in.Entries); codeOf(err) == "BatchRequestTooLong" && n > 1 {
		var all answer
		for _, part := range [][]types.SendMessageBatchRequestEntry{in.Entries[:n/2], in.Entries[n/2:]} {
			a, err := s.call(ctx, &sqs.SendMessageBatchInput{QueueUrl: in.QueueUrl, Entries: part})
			if err != nil {
				return answer{}, err
			}
			all.done, all.failed = append(all.done, a.done...), append(all.failed, a.failed...)
		}
		return all, nil
	}
	if err != nil {
		return answer{}, err
	}
	a := answer{failed: out.Failed}
	for _, e := range out.Successful {
		a.done = append(a.done, aws.ToString(e.Id))
	}
	return a, nil
}

// explain adds advice to an error. If SQS rejects a message's content, no retry can help.
func (s *Sender) explain(url string, err error) error {
	if err == nil {
		return nil
	}
	where := fmt.Sprintf("sqs: send to %s in region %s", nameOf(url), s.client.Options().Region)
	hint := sendAdvice(err)
	if hint == "" {
		return fmt.Errorf("%s: %w", where, err)
	}
	return fmt.Errorf("%s: %w: %s: %w", where, queue.ErrSetup, hint, err)
}

func sendAdvice(err error) string {
	switch codeOf(err) {
	case "AccessDenied", "AccessDeniedException":
		return "access is denied: allow sqs:SendMessage on the queue"
	case "BatchRequestTooLong":
		return tooLarge
	case "InvalidParameterValue", "InvalidMessageContents", "MissingParameter", "UnsupportedOperation":
		if strings.Contains(err.Error(), "must be shorter than") {
			return tooLarge
		}
		return "the queue refuses the message, and would again: correct the handler that makes it; " +
			"stored messages must be sent by hand"
	}
	if isKeyFault(err) { // Senders need one more permission.
		return "the queue's encryption key cannot be used: allow kms:GenerateDataKey and kms:Decrypt"
	}
	return advice(err)
}

const tooLarge = "the message is larger than the queue takes: raise its MaximumMessageSize to 1 MiB"
