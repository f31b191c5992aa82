package sqs

import (
	"context"
	"strconv"

	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/internal/broker/backlogcheck"
)

// answerBacklogQuestion compares the queue's length with the number of unknown outcomes. It counts hidden messages too,
// because a message that was received together with its group's first is hidden for as long as that one is. A
// shorter queue proves nothing, because some of the outcomes must then belong to another queue.
func (s *Source) answerBacklogQuestion(ctx context.Context, q *backlogcheck.Question) error {
	ctx, cancel := context.WithTimeout(ctx, policyTimeout)
	defer cancel()
	attrs, err := s.fetchQueueAttributes(ctx, s.url)
	if err != nil {
		return err
	}
	visible, visibleErr := strconv.Atoi(attrs[string(types.QueueAttributeNameApproximateNumberOfMessages)])
	hidden, hiddenErr := strconv.Atoi(attrs[string(types.QueueAttributeNameApproximateNumberOfMessagesNotVisible)])
	q.NothingWaits = visibleErr == nil && hiddenErr == nil && visible+hidden == q.Unknown
	return nil
}
