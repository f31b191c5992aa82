package killpoint

import (
	"context"
	"net/http"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// Source puts points around the ack.
func (k *Killer) Source(s *sqs.Source) queue.Source {
	if k == nil {
		return s
	}
	return &source{s, k}
}

type source struct {
	*sqs.Source
	k *Killer
}

func (s *source) Settle(ctx context.Context, m *queue.Message, d queue.Disposal) (bool, error) {
	if d.Disposition != queue.Acked {
		return s.Source.Settle(ctx, m, d)
	}
	s.k.Here(BeforeAck)
	moved, err := s.Source.Settle(ctx, m, d)
	if err == nil {
		s.k.Here(AckUnseen)
	}
	return moved, err
}

// Transport puts points around each payment, and before each question about one.
func (k *Killer) Transport(t http.RoundTripper) http.RoundTripper {
	if k == nil {
		return t
	}
	return &transport{t, k}
}

type transport struct {
	http.RoundTripper
	k *Killer
}

func (t *transport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method != http.MethodPost || r.URL.Path != "/payments" {
		t.k.Here(BeforeQuestion)
		return t.RoundTripper.RoundTrip(r)
	}
	t.k.Here(BeforeEffect)
	res, err := t.RoundTripper.RoundTrip(r)
	t.k.Here(EffectUnseen)
	return res, err
}

// Sender puts points around the sending of messages.
func (k *Killer) Sender(by store.Sender) store.Sender { return sender{by, k} }

type sender struct {
	store.Sender
	k *Killer
}

func (s sender) Send(ctx context.Context, d store.Dispatch) error {
	s.k.Here(BeforeOutgoing)
	err := s.Sender.Send(ctx, d)
	s.k.Here(OutgoingUnseen)
	return err
}

// Handler puts a point before the handler.
func Handler[T, R any](
	k *Killer, f func(context.Context, *dedupe.Operation, T) (R, error),
) func(context.Context, *dedupe.Operation, T) (R, error) {
	return func(ctx context.Context, op *dedupe.Operation, v T) (R, error) {
		k.Here(BeforeHandler)
		return f(ctx, op, v)
	}
}
