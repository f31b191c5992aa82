package killpoint

import (
	"context"
	"errors"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/dedupe"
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
	p := progress{marks: len(rec.Marks)}
	if m, ok := rec.Interrupted(); ok && m.State == store.StepOpen {
		p.open = m.Step
	}
	return p
}

// points returns the kill points around a write, or 0 if it has none.
func (k *Killer) points(next store.Record) (before, after Point, _ error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	was, claimed := k.owners[next.Owner]
	switch now := progressOf(next); {
	case next.State == store.StateUnknown, !next.DispatchedAt.IsZero():
	case next.State != store.StateInProgress && claimed:
		return BeforeCompletion, CompletionUnseen, nil
	case next.State != store.StateInProgress:
		return BeforeSettlement, SettlementUnseen, nil
	case !claimed:
		k.owners[next.Owner] = now
		return BeforeClaim, ClaimUnseen, nil
	case now != was && now.open != "":
		k.owners[next.Owner] = now
		return BeforeMark, 0, nil // The point after it is the one before the effect.
	case now != was && (k.at == BeforeMark || k.at == BeforeCompletion):
		// A heartbeat would save the end of a step just before the kill, and the recovery would depend on chance.
		return 0, 0, errHeldBack
	}
	return 0, 0, nil
}
