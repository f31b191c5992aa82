package sqs

import (
	"context"
	"fmt"
	"slices"
	"time"
)

// answerTime is how long after the end of its wait a poll's answer may still be on its way.
const answerTime = 3 * time.Second

// Close implements [queue.Source]. It hands back all held messages. It also waits for the running polls and hands back
// their messages, so it can take [Config].WaitTime and three more seconds.
// If ctx ends earlier, SQS may hide a message for a whole visibility timeout.
func (s *Source) Close(ctx context.Context) error {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	s.stopReceiving()
	s.end()
	done := make(chan struct{})
	go func() {
		defer close(done)
		awaitPolls := s.endPolls(ctx)
		s.hides.close()
		s.deletes.close()
		s.deletes.wait() // No message may be handed back during its delete.
		s.giveBack(ctx, s.takeHeld())
		// giveBack has waited for the calls about held messages. The others are deleted or visible already.
		s.hides.cut()
		s.hides.wait()
		awaitPolls()
	}()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("sqs: close %s: %w", nameOf(s.url), ctx.Err())
	}
}

// endPolls cuts the polls when their answers are overdue, or when ctx ends. wait returns once they have handed their
// messages back. An earlier cut would not end the poll in SQS, which would hide the next message for nobody.
// https://github.com/aws/aws-sdk-java-v2/issues/1395
func (s *Source) endPolls(ctx context.Context) (wait func()) {
	s.mu.Lock()
	polls := slices.Clone(s.polls)
	s.mu.Unlock()
	var left time.Duration
	for _, p := range polls {
		left = max(left, time.Until(p.started.Add(p.wait)))
	}
	if left > answerTime {
		s.cfg.Logger.InfoContext(ctx, "stopping: waiting for the last poll, so that it hides no message",
			"queue", nameOf(s.url), "left", left.Round(time.Second))
	}
	ctx, cancel := context.WithTimeout(ctx, left+answerTime)
	context.AfterFunc(ctx, func() {
		for _, p := range polls {
			p.cut()
		}
	})
	return func() {
		defer cancel()
		s.tasks.Wait()
	}
}
