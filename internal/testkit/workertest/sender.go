package workertest

import (
	"context"
	"slices"
	"sync"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/store"
)

// PostOffice is a sender that can fail and keeps what it was given.
type PostOffice struct {
	mu    sync.Mutex
	Sent  []store.Dispatch
	Calls int
	Fail  func(call int) error // before it does something
}

// Send implements [store.Sender].
func (o *PostOffice) Send(_ context.Context, d store.Dispatch) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.Calls++
	if o.Fail != nil {
		if err := o.Fail(o.Calls); err != nil {
			return err
		}
	}
	o.Sent = append(o.Sent, d)
	return nil
}

// All returns all dispatches.
func (o *PostOffice) All() []store.Dispatch {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Clone(o.Sent)
}

// IDs returns the ids of all sent messages, in order.
func (o *PostOffice) IDs() (ids []string) {
	for _, d := range o.All() {
		for _, m := range d.Messages {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// Replies is a handler that sends one message.
func Replies(ctx context.Context, op *dedupe.Operation, _ Order) (string, error) {
	return "done", outbox.Send(ctx, op, dedupe.Outgoing{To: "replies", Body: []byte("paid")})
}
