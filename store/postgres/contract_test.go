//go:build integration

package postgres_test

import (
	"context"
	"errors"
	"testing"

	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/postgres"
	"github.com/claimonce/claimonce/store/storetest"
)

func TestStoreKeepsTheContract(t *testing.T) {
	b := newBank(t)
	storetest.Run(t, storetest.Rig{Open: func() (store.Store, error) { return postgres.New(b.pool), nil }})
}

func TestStoreKeepsTheContractWhenCommitsAreLost(t *testing.T) {
	p := &proxy{marker: aRecord, faults: []fault{3: loseAnswer, 10: loseRequest}}
	b := newBank(t, p.install)
	storetest.Run(t, storetest.Rig{
		Repeats: true, Open: func() (store.Store, error) { return repeating{b.store}, nil },
	})
	if p.seen.Load() == 0 {
		t.Error("the proxy saw no write")
	}
}

// repeating treats a lost call as the ledger does: it repeats the call, and takes its own revision for a success.
type repeating struct{ *postgres.Store }

func (s repeating) Swap(
	ctx context.Context, key store.Key, expect store.Expect, next store.Record,
) (store.Record, error) {
	before, _ := s.Load(ctx, key)
	current, err := s.Store.Swap(ctx, key, expect, next)
	for errors.Is(err, errCut) {
		current, err = s.Store.Swap(ctx, key, expect, next)
		unreadable := next.Schema > store.SchemaVersion && errors.Is(err, store.ErrNewerSchema)
		if unreadable || current.Revision == next.Revision && before.Revision != next.Revision {
			return next, nil
		}
	}
	return current, err
}
