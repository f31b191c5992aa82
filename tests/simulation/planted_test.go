//go:build long

package simulation_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

func rowNamed(t *testing.T, name string) row {
	t.Helper()
	all := rows()
	i := slices.IndexFunc(all, func(r row) bool { return r.name == name })
	if i < 0 {
		t.Fatalf("there is no row %q", name)
	}
	return all[i]
}

// A passing chaos run is meaningful only if it is able to detect bugs. The runs must catch every bug planted here, as
// well as the duplicate effects that docs/guarantees.md explicitly does not rule out.
func TestChaosDetectsPlantedBugs(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		row   string
		first uint64 // first seed to try; chosen to expose the bug quickly
		bend  func(*row)
		plant planted
		want  string
	}{
		"a store that ignores preconditions": {
			row: "AtMostOnce, plain", want: "took effect more than once",
			plant: planted{store: func(s *skewedStore) store.Store { return overwritingStore{s} }},
		},
		"a consumer that acks SQS messages on receipt": {
			row: "SameKey, honors", want: "was deleted without taking effect",
			//nolint:forcetypeassert // The row determines the type of the source.
			plant: planted{source: func(s queue.Source) queue.Source { return earlyAckSQS{s.(*sqs.Source)} }},
		},
		"a consumer that acks Kafka messages on receipt": {
			row: "SameKey, honors, over Kafka", want: "the committed offset passed",
			//nolint:forcetypeassert // The row determines the type of the source.
			plant: planted{source: func(s queue.Source) queue.Source { return earlyAckKafka{s.(*kafka.Source)} }},
		},
		"a consumer that ignores FIFO groups": {
			row: "SameKey, honors, over a FIFO queue", want: "was sent before it in group",
			//nolint:forcetypeassert // The row determines the type of the source.
			plant: planted{source: func(s queue.Source) queue.Source { return ungroupedSource{s.(*sqs.Source)} }},
		},
		"a store that mixes up results": {
			row: "SameKey, honors", want: "completed with a result that matches none of its payments",
			plant: planted{store: func(s *skewedStore) store.Store { return wrongResultStore{s} }},
		},
		"a store that hides key reuse": {
			row: "SameKey, honors", want: "was deleted without taking effect",
			plant: planted{store: func(s *skewedStore) store.Store { return keyReuseStore{s} }},
		},
		"a store that forgets completed steps": {
			row: "Lookup, plain, payout", want: "reserved more than once",
			plant: planted{store: func(s *skewedStore) store.Store { return stepDroppingStore{s} }},
		},
		"a store that records an unknown outcome as a decline": {
			row: "Lookup, plain, payout, over Kafka", want: "released a hold without a decline",
			plant: planted{store: func(s *skewedStore) store.Store { return falseDeclineStore{s} }},
		},
		"expecting a single effect from AtLeastOnce": {
			row: "AtLeastOnce, plain", want: "took effect more than once", bend: func(r *row) { r.once = true },
		},
		"pauses beyond the maximum latency with a lookup-only provider": {
			row: "Lookup, plain", want: "took effect more than once",
			bend: func(r *row) { r.pause = anyPause }, first: 5,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := rowNamed(t, c.row)
			r.noSearchLag = true // With a lag, it takes many more seeds to expose a bug.
			if c.bend != nil {
				c.bend(&r)
			}
			// Goroutine scheduling affects each chaos run, so no single seed is guaranteed to expose the bug. Try seeds
			// until one does.
			const most = 500
			for seed := c.first; seed < c.first+most; seed++ {
				for _, wrong := range simulate(t, seed, r, c.plant).violations() {
					if strings.Contains(wrong, c.want) {
						t.Logf("seed %d: %s", seed, wrong)
						return
					}
				}
			}
			t.Errorf("none of %d chaos runs reported the expected violation: %s", most, c.want)
		})
	}
}

// overwritingStore is a faulty store that lets a new claim overwrite an existing record.
type overwritingStore struct{ *skewedStore }

func (u overwritingStore) CompareAndSwap(
	ctx context.Context, key dedupe.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	rec, err := u.skewedStore.CompareAndSwap(ctx, key, expect, next)
	if _, known := expect.Revision(); !known && errors.Is(err, store.ErrConflict) {
		return u.skewedStore.CompareAndSwap(ctx, key, store.AtRevision(rec.Revision), next)
	}
	return rec, err
}

// earlyAckSQS is a faulty SQS source that deletes messages as soon as it receives them.
type earlyAckSQS struct{ *sqs.Source }

func (h earlyAckSQS) Receive(ctx context.Context, limit int) ([]*queue.Message, error) {
	all, err := h.Source.Receive(ctx, limit)
	return ackAll(ctx, h, all), err
}

// earlyAckKafka is a faulty Kafka source that acks messages on receipt, so their offsets are committed too early.
type earlyAckKafka struct{ *kafka.Source }

func (h earlyAckKafka) Receive(ctx context.Context, limit int) ([]*queue.Message, error) {
	all, err := h.Source.Receive(ctx, limit)
	return ackAll(ctx, h, all), err
}

func ackAll(ctx context.Context, s queue.Source, all []*queue.Message) []*queue.Message {
	for _, m := range all {
		_, _ = s.Settle(ctx, m, queue.Settlement{Disposition: queue.Acked}) // injected faults may fail this
	}
	return all
}

// ungroupedSource is a faulty source that clears each message's group, so the consumer ignores FIFO order.
type ungroupedSource struct{ *sqs.Source }

func (g ungroupedSource) Receive(ctx context.Context, limit int) ([]*queue.Message, error) {
	all, err := g.Source.Receive(ctx, limit)
	for _, m := range all {
		m.Group = ""
	}
	return all, err
}

// wrongResultStore is a faulty store that replaces each result with one that does not belong to the operation.
type wrongResultStore struct{ *skewedStore }

func (m wrongResultStore) CompareAndSwap(
	ctx context.Context, key dedupe.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	if next = next.Clone(); next.Result != nil {
		next.Result.Body = []byte(`{"id":"somebody else's"}`)
	}
	return m.skewedStore.CompareAndSwap(ctx, key, expect, next)
}

// keyReuseStore is a faulty store that hides key reuse by making the stored fingerprint match every request.
type keyReuseStore struct{ *skewedStore }

func (a keyReuseStore) CompareAndSwap(
	ctx context.Context, key dedupe.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	rec, err := a.skewedStore.CompareAndSwap(ctx, key, expect, next)
	if errors.Is(err, store.ErrConflict) {
		rec.Fingerprint = next.Fingerprint
	}
	return rec, err
}

// stepDroppingStore is a faulty store that drops the steps of a retryable record.
type stepDroppingStore struct{ *skewedStore }

func (f stepDroppingStore) CompareAndSwap(
	ctx context.Context, key dedupe.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	if next.State == store.StateRetryable {
		next.Steps = nil
	}
	return f.skewedStore.CompareAndSwap(ctx, key, expect, next)
}

// falseDeclineStore is a faulty store that records an interrupted payment step as declined when its record becomes
// retryable.
type falseDeclineStore struct{ *skewedStore }

func (h falseDeclineStore) CompareAndSwap(
	ctx context.Context, key dedupe.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	if step, ok := next.InterruptedStep(); ok && step.Name == pay && next.State == store.StateRetryable {
		next = next.Clone()
		next.Steps[1].State, next.Steps[1].DeclineReason = store.StepDeclined, "declined"
	}
	return h.skewedStore.CompareAndSwap(ctx, key, expect, next)
}
