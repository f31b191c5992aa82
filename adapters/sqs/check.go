package sqs

import (
	"context"
	"time"

	"github.com/claimonce/claimonce/internal/engine"
)

func (s *Source) knownVisibility() time.Duration {
	if s.cfg.Visibility > 0 {
		return s.cfg.Visibility
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.facts == nil {
		return defaultVisibility
	}
	return s.facts.visibility
}

// maxRedelivery counts from the sending, like the retention, so it includes any delivery delay.
//
// A redriven message starts a new retention. Our dead letters carry the time of their first sending, so the age check
// still works. A message that SQS's redrive policy moved does not: only its producer's timestamp or Config.KeptBefore
// can tell its age.
func (s *Source) maxRedelivery(ctx context.Context) (time.Duration, error) {
	f, err := s.known(ctx)
	return f.maxRedelivery(s.url), err
}

// fewReceives is the maxReceiveCount below which the source warns. Busy keys and stopping workers use up receives
// without an attempt.
const fewReceives = 2 * engine.DefaultAttemptBound

// Check verifies the settings and the SDK's environment. It also verifies that the queue and its dead-letter queue
// exist, and that the worker may read their attributes.
func (s *Source) Check(ctx context.Context) error {
	f, err := s.known(ctx)
	if err == nil {
		s.warned.Do(func() { s.warn(ctx, f) })
	}
	return err
}

func (s *Source) warn(ctx context.Context, f facts) {
	if f.deadLetterURL == "" {
		s.cfg.Logger.WarnContext(ctx,
			"the queue has no dead-letter queue: messages that can never run stay until they expire; "+
				"give it a redrive policy or set Config.DeadLetterURL", "queue", nameOf(s.url))
	}
	if f.maxReceives > 0 && f.maxReceives < fewReceives {
		s.cfg.Logger.WarnContext(ctx,
			"the queue's redrive policy moves messages away after few receives, even those waiting for a busy key; "+
				"raise its maxReceiveCount to 100 or more, since attempts are counted in the records",
			"queue", nameOf(s.url), "max_receive_count", f.maxReceives)
	}
}
