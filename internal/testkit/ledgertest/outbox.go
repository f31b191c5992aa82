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

// PostOffice is a sender that keeps its messages. The next calls return the errors in Fail, but still send.
type PostOffice struct {
	mu   sync.Mutex
	Sent []store.Dispatch
	Fail []error
}

// Send implements [store.Sender].
func (p *PostOffice) Send(_ context.Context, d store.Dispatch) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.Sent = append(p.Sent, d)
	if len(p.Fail) > 0 {
		err := p.Fail[0]
		p.Fail = p.Fail[1:]
		return err
	}
	return nil
}

// Config returns a config that sends through p.
func (p *PostOffice) Config() dedupe.Config {
	return dedupe.Config{Sender: outbox.SendFunc(p.Send)}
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
func Sealing(t *testing.T) (*PostOffice, *dedupe.Ledger) {
	t.Helper()
	office := &PostOffice{}
	cfg := office.Config()
	cfg.Results = Keeper(t, results.Config{Codec: XOR{}})
	return office, NewLedger(t, NewRegister(), dedupe.AtLeastOnce(), cfg)
}
