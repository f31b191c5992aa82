package killpoint

import (
	"context"
	"errors"
	"net/http"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/dedupe"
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
	return s.k.write(next, func() (store.Record, error) { return s.Store.Swap(ctx, key, expect, next) })
}

func (s *records) SwapWith(
	ctx context.Context, key dedupe.Key, expect store.Expect, next store.Record, with []types.TransactWriteItem,
) (store.Record, error) {
	return s.k.write(next, func() (store.Record, error) { return s.Store.SwapWith(ctx, key, expect, next, with) })
}

var errHeldBack = errors.New("killpoint: this renewal is held back")

func (k *Killer) write(next store.Record, swap func() (store.Record, error)) (store.Record, error) {
	before, after, err := k.points(next)
	if err != nil {
		return store.Record{}, err
	}
	k.Here(before)
	current, err := swap()
	if err == nil {
		k.Here(after)
	}
	return current, err
}

// progress is what a record says about the steps of an attempt.
type progress struct {
	open  string // the step that runs
	marks int
}

func progressOf(rec store.Record) progress {
	p := progress{marks: len(rec.Steps)}
	if m, ok := rec.Interrupted(); ok && m.State == store.StepStarted {
		p.open = m.Name
	}
	return p
}

// points returns the kill points around a write, or 0 if it has none.
func (k *Killer) points(next store.Record) (before, after Point, _ error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	was, claimed := k.owners[next.Lease.Owner]
	switch now := progressOf(next); {
	case next.State == store.StateUnknown, !next.Outbox.DispatchedAt.IsZero():
	case next.State != store.StateInProgress && claimed:
		return BeforeCompletion, CompletionUnseen, nil
	case next.State != store.StateInProgress:
		return BeforeResolution, ResolutionUnseen, nil
	case !claimed:
		k.owners[next.Lease.Owner] = now
		return BeforeClaim, ClaimUnseen, nil
	case now != was && now.open != "":
		k.owners[next.Lease.Owner] = now
		return BeforeMark, 0, nil // The point after it is the one before the effect.
	case now != was && (k.at == BeforeMark || k.at == BeforeCompletion):
		// A heartbeat would save the end of a step just before the kill, and the recovery would depend on chance.
		return 0, 0, errHeldBack
	}
	return 0, 0, nil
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
