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

// This file wraps a worker's store, queue, HTTP transport, outbox sender and handler for crash tests. Each wrapper
// marks points before or after a call, and the Killer kills the process with SIGKILL at the point that the test has
// chosen.

// WrapStore adds kill points before and after record writes. The wrapper embeds the concrete store to preserve all of
// its capabilities.
func (k *Killer) WrapStore(s *dynamo.Store) store.Store {
	if k == nil {
		return s
	}
	return &killingStore{s, k}
}

type killingStore struct {
	*dynamo.Store
	k *Killer
}

func (s *killingStore) CompareAndSwap(
	ctx context.Context, key dedupe.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	return s.k.WrapWrite(next, func() (store.Record, error) {
		return s.Store.CompareAndSwap(ctx, key, expect, next)
	})
}

func (s *killingStore) CompareAndSwapWith(
	ctx context.Context, key dedupe.Key, expect store.Precondition, next store.Record, with []types.TransactWriteItem,
) (store.Record, error) {
	return s.k.WrapWrite(next, func() (store.Record, error) {
		return s.Store.CompareAndSwapWith(ctx, key, expect, next, with)
	})
}

var errRenewalBlocked = errors.New("killpoint: lease renewal deliberately blocked")

// WrapWrite calls swap, which must write next, with kill points before and after it. Use it to wrap a store from
// another module, which this package cannot import.
func (k *Killer) WrapWrite(next store.Record, swap func() (store.Record, error)) (store.Record, error) {
	if k == nil {
		return swap()
	}
	before, after, err := k.pointsAroundWrite(next)
	if err != nil {
		return store.Record{}, err
	}
	k.KillIfAt(before)
	current, err := swap()
	if err == nil {
		k.KillIfAt(after)
	}
	return current, err
}

// stepProgress summarizes the steps (provider calls) recorded for an attempt.
type stepProgress struct {
	runningStep string // name of the step in progress, if any
	steps       int
}

func stepProgressOf(rec store.Record) stepProgress {
	p := stepProgress{steps: len(rec.Steps)}
	if m, ok := rec.InterruptedStep(); ok && m.State == store.StepStarted {
		p.runningStep = m.Name
	}
	return p
}

// pointsAroundWrite returns the kill points before and after a write, or 0 where there is none. Because every write is
// a compare-and-swap, it inspects the new record to tell whether the write claims an operation, starts a step,
// completes an attempt or stores a reconciler's resolution.
func (k *Killer) pointsAroundWrite(next store.Record) (before, after Point, _ error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	was, claimed := k.owners[next.Lease.Owner]
	switch now := stepProgressOf(next); {
	case next.State == store.StateUnknown, !next.Outbox.SentAt.IsZero():
	case next.State != store.StateInProgress && claimed:
		return BeforeCompletion, AfterCompletion, nil
	case next.State != store.StateInProgress:
		return BeforeResolution, AfterResolution, nil
	case !claimed:
		k.owners[next.Lease.Owner] = now
		return BeforeClaim, AfterClaim, nil
	case now != was && now.runningStep != "":
		k.owners[next.Lease.Owner] = now
		return BeforeStepStart, 0, nil // BeforeEffect serves as the kill point after this write.
	case was.runningStep != "" && now.steps > 0 && next.Steps[now.steps-1].State == store.StepDeclined:
		k.owners[next.Lease.Owner] = now
		return BeforeCompletion, 0, nil // A decline is stored before the attempt ends.
	case now != was && (k.killPoint == BeforeStepStart || k.killPoint == BeforeCompletion):
		// Block this lease renewal. It could persist a step's result just before the process is killed, which would
		// make recovery nondeterministic.
		return 0, 0, errRenewalBlocked
	}
	return 0, 0, nil
}

// WrapSource adds kill points before and after each ack.
func (k *Killer) WrapSource(s *sqs.Source) queue.Source {
	if k == nil {
		return s
	}
	return &killingSource{s, k}
}

type killingSource struct {
	*sqs.Source
	k *Killer
}

func (s *killingSource) Settle(ctx context.Context, m *queue.Message, settlement queue.Settlement) (bool, error) {
	if settlement.Disposition != queue.Acked {
		return s.Source.Settle(ctx, m, settlement)
	}
	s.k.KillIfAt(BeforeAck)
	moved, err := s.Source.Settle(ctx, m, settlement)
	if err == nil {
		s.k.KillIfAt(AfterAck)
	}
	return moved, err
}

// WrapTransport adds kill points before and after each payment request, and before each payment lookup.
func (k *Killer) WrapTransport(t http.RoundTripper) http.RoundTripper {
	if k == nil {
		return t
	}
	return &killingTransport{t, k}
}

type killingTransport struct {
	http.RoundTripper
	k *Killer
}

func (t *killingTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method != http.MethodPost || r.URL.Path != "/payments" {
		t.k.KillIfAt(BeforeLookup)
		return t.RoundTripper.RoundTrip(r)
	}
	t.k.KillIfAt(BeforeEffect)
	res, err := t.RoundTripper.RoundTrip(r)
	t.k.KillIfAt(AfterEffect)
	return res, err
}

// WrapSender adds kill points before and after each outbox send.
func (k *Killer) WrapSender(by store.Sender) store.Sender { return killingSender{by, k} }

type killingSender struct {
	store.Sender
	k *Killer
}

func (s killingSender) Send(ctx context.Context, batch store.OutboxBatch) error {
	s.k.KillIfAt(BeforeOutboxSend)
	err := s.Sender.Send(ctx, batch)
	s.k.KillIfAt(AfterOutboxSend)
	return err
}

// WrapHandler adds a kill point before the handler runs.
func WrapHandler[T, R any](
	k *Killer, f func(context.Context, *dedupe.Operation, T) (R, error),
) func(context.Context, *dedupe.Operation, T) (R, error) {
	return func(ctx context.Context, op *dedupe.Operation, v T) (R, error) {
		k.KillIfAt(BeforeHandler)
		return f(ctx, op, v)
	}
}
