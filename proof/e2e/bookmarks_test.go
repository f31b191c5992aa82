package e2e_test

import (
	"context"
	"strings"

	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
	"github.com/claimonce/claimonce/store/memory"
)

// ownBookmarks keeps a reconciler's bookmarks out of the table. They are written at random times, so they could use up
// a fault that is meant for a message, or pass for a message's write.
type ownBookmarks struct {
	*dynamo.Store

	bookmarks *memory.Store
}

func withOwnBookmarks(s *dynamo.Store) ownBookmarks { return ownBookmarks{s, memory.New()} }

func (s ownBookmarks) of(key store.Key) store.Store {
	if strings.HasPrefix(key.ID, engine.Bookmark) {
		return s.bookmarks
	}
	return s.Store
}

func (s ownBookmarks) Load(ctx context.Context, key store.Key) (store.Record, error) {
	return s.of(key).Load(ctx, key)
}

func (s ownBookmarks) Swap(ctx context.Context, key store.Key, e store.Expect, rec store.Record) (store.Record, error) {
	return s.of(key).Swap(ctx, key, e, rec)
}
