package killpoint

import (
	"context"
	"net/http"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

// Store puts points around the writes of records. It embeds the whole store, so that none of its abilities gets lost.
func (k *Killer) Store(s *dynamo.Store) store.Store {
	if k == nil {
		return s
	}
	return &records{s, k}
}

type records struct {
	*dynamo.Store
	k *Killer
}

func (s *records) Swap(
	ctx context.Context, key dedupe.Key, expect store.Expect, next store.Record,
) (store.Record, error) {
	before, after := s.k.points(next)
	s.k.Here(before)
	current, err := s.Store.Swap(ctx, key, expect, next)
	if err == nil {
		s.k.Here(after)
	}
	return current, err
}

func (s *records) SwapWith(
	ctx context.Context, key dedupe.Key, expect store.Expect, next store.Record, with []types.TransactWriteItem,
) (store.Record, error) {
	before, after := s.k.points(next)
	s.k.Here(before)
	current, err := s.Store.SwapWith(ctx, key, expect, next, with)
	if err == nil {
		s.k.Here(after)
	}
	return current, err
}

// points returns the kill points around a write, or 0 if it has none.
func (k *Killer) points(next store.Record) (before, after Point) {
	k.mu.Lock()
	defer k.mu.Unlock()
	marks, claimed := k.owners[next.Owner]
	switch next.State {
	case store.StateInProgress:
		k.owners[next.Owner] = len(next.Marks)
		switch {
		case !claimed:
			return BeforeClaim, ClaimUnseen
		case len(next.Marks) > marks:
			return BeforeMark, 0 // the point after it is the one before the effect
		}
	case store.StateCompleted, store.StateFailed:
		if next.DispatchedAt.IsZero() && next.TakenBy == "" && claimed {
			return BeforeCompletion, CompletionUnseen
		}
	case store.StateAbsent, store.StateReleased, store.StateUnknown:
	}
	return 0, 0
}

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

// Transport puts points around each payment.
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

// Finder puts points around each question.
func (k *Killer) Finder(find reconcile.FindFunc) reconcile.FindFunc {
	return func(ctx context.Context, q reconcile.Question) (string, bool, error) {
		k.Here(BeforeQuestion)
		defer k.Here(BeforeSettlement)
		return find(ctx, q)
	}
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
