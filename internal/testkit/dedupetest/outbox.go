package dedupetest

import (
	"context"
	"sync"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/store"
)

// A RecordingSender is a fake outbox sender that records every batch in Sent. If NextErrs is not empty, Send pops and
// returns its first error but still records the batch, as if the broker's response had been lost.
type RecordingSender struct {
	mu       sync.Mutex
	Sent     []store.OutboxBatch
	NextErrs []error
}

// Send implements [store.Sender].
func (s *RecordingSender) Send(_ context.Context, batch store.OutboxBatch) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.Sent = append(s.Sent, batch)
	if len(s.NextErrs) > 0 {
		err := s.NextErrs[0]
		s.NextErrs = s.NextErrs[1:]
		return err
	}
	return nil
}

// DedupeConfig returns a config that uses s as its outbox sender.
func (s *RecordingSender) DedupeConfig() dedupe.Config {
	return dedupe.Config{Sender: outbox.SendFunc(s.Send)}
}

// OutboxSendingHandler returns a function that sends one message to each destination.
func OutboxSendingHandler(t *testing.T, to ...string) func(*dedupe.Operation) {
	t.Helper()
	return func(op *dedupe.Operation) {
		for _, q := range to {
			err := outbox.Send(t.Context(), op, dedupe.OutboxMessage{
				To: q, Attributes: map[string]string{"Kind": "receipt"}, Body: []byte("paid"),
			})
			if err != nil {
				t.Errorf("send: %v", err)
			}
		}
	}
}

// NewEncryptingClient returns a client that encrypts with [XORCodec], along with its outbox sender.
func NewEncryptingClient(t *testing.T) (*RecordingSender, *dedupe.Client) {
	t.Helper()
	sender := &RecordingSender{}
	cfg := sender.DedupeConfig()
	cfg.Results = NewResultStorage(t, results.Config{Codec: XORCodec{}})
	return sender, NewClient(t, NewMapStore(), dedupe.AtLeastOnce(), cfg)
}
