package sqs_test

import (
	"errors"
	"testing"

	adapter "github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/queue"
)

func TestBatchesAreCounted(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		s := r.open(adapter.Config{})
		r.gathered(s, func() {
			r.sendMany(25)
			msgs := r.take(s, 25)
			r.server.ResetCalls()
			before, messages := s.Batches()
			err := errors.Join(each(msgs, func(m *queue.Message) error { return s.Ack(t.Context(), m) })...)
			if err != nil {
				t.Errorf("acks: %v", err)
			}
			if calls, now := s.Batches(); calls-before != 3 || now-messages != 25 {
				t.Errorf("%d calls with %d messages, want 3 with 25", calls-before, now-messages)
			}
		})
	})
}
