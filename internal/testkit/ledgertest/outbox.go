package ledgertest

import (
	"context"
	"sync"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/store"
)

// A Sender keeps its messages. The next calls return the errors in Fail, but still send.
type Sender struct {
	mu   sync.Mutex
	Sent []store.Dispatch
	Fail []error
}

// Send implements [store.Sender].
func (s *Sender) Send(_ context.Context, d store.Dispatch) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.Sent = append(s.Sent, d)
	if len(s.Fail) > 0 {
		err := s.Fail[0]
		s.Fail = s.Fail[1:]
		return err
	}
	return nil
}

// Config returns a config that sends through s.
func (s *Sender) Config() dedupe.Config {
	return dedupe.Config{Sender: outbox.SendFunc(s.Send)}
}

// SendingTo returns a function that sends one message to each destination.
func SendingTo(t *testing.T, to ...string) func(*dedupe.Operation) {
	t.Helper()
	return func(op *dedupe.Operation) {
		for _, q := range to {
			err := outbox.Send(t.Context(), op, dedupe.Outgoing{
				To: q, Attributes: map[string]string{"Kind": "receipt"}, Body: []byte("paid"),
			})
			if err != nil {
				t.Errorf("send: %v", err)
			}
		}
	}
}

// Sealing returns a ledger that encrypts with [XOR], and the sender of its messages.
func Sealing(t *testing.T) (*Sender, *dedupe.Ledger) {
	t.Helper()
	sender := &Sender{}
	cfg := sender.Config()
	cfg.Results = Keeper(t, results.Config{Codec: XOR{}})
	return sender, NewLedger(t, NewRegister(), dedupe.AtLeastOnce(), cfg)
}
