package sqs

import (
	"context"
	"fmt"
	"path"

	"github.com/claimonce/claimonce/internal/aws/sqsconfig"
	"github.com/claimonce/claimonce/queue"
)

// This file keeps a worker from losing the messages that it cannot process, or that another worker could not.

// requireDeadLetterQueue returns an error if the queue has no dead-letter queue. It must not be called before
// cachedSettings has succeeded.
func (s *Source) requireDeadLetterQueue(ctx context.Context) error {
	settings, err := s.cachedSettings(ctx)
	if err != nil || settings.deadLetterURL != "" {
		return err
	}
	return fmt.Errorf("sqs: %w: %s has no dead-letter queue, so a message that keeps failing would expire before its "+
		"work is done; set Config.DeadLetterURL, or add one with: %s",
		queue.ErrMisconfigured, queueNameOf(s.url), sqsconfig.AddDeadLetterQueueCommand(s.url, settings.arn))
}

// logShortDeadLetterRetention reports a dead-letter queue in which an old message expires on arrival. The worker still
// starts, because an operator who raises the queue's retention during an incident must be able to restart the workers.
// A FIFO queue is not affected, because SQS resets the age of its dead letters.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/sqs-dead-letter-queues.html
func (s *Source) logShortDeadLetterRetention(ctx context.Context, settings queueSettings) {
	if settings.deadLetterURL == "" || isFIFO(s.url) || settings.deadLetterRetention >= settings.retention {
		return
	}
	s.cfg.Logger.ErrorContext(ctx, "the dead-letter queue has a shorter retention period than the queue, so a message "+
		"that SQS moves there may expire immediately; set the dead-letter queue's MessageRetentionPeriod to 14 days",
		"queue", queueNameOf(settings.deadLetterURL), "retention", settings.deadLetterRetention.String(),
		"source_retention", settings.retention.String())
}

// deadLetterOrigin returns the name of the queue that the message came from if it is a dead letter of another queue,
// and "" if it is not.
func (d *delivery) deadLetterOrigin() string {
	if d.movedFrom() == "" && d.original.Reason == "" {
		return ""
	}
	name := queueNameOf(d.source.url)
	settings, _ := d.source.knownSettings()
	// A message that was returned from this queue's own dead-letter queue is not another queue's.
	for _, origin := range []string{d.movedFrom(), d.sourceAttribute()} {
		switch base := path.Base(origin); {
		case base == name: // Any further origin is left over from an earlier dead-lettering.
			return ""
		case origin != "" && base != queueNameOf(settings.deadLetterURL):
			return origin
		}
	}
	return ""
}
