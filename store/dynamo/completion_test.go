package dynamo_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
	"github.com/claimonce/claimonce/store/memory"
)

func TestTogetherCommitsTheWritesOfAllCalls(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newTill(t)
		sell := func(store store.Store) error {
			_, err := ledgertest.Do(t.Context(), newLedger(t, store, dedupe.Config{}), keyOf(t), []byte(`{}`),
				func(_ context.Context, op *dedupe.Operation) (string, error) {
					return "sold", errors.Join(dynamo.Together(op, r.add("a")), dynamo.Together(op, r.add("b")))
				})
			return err
		}
		if err := sell(memory.New()); !errors.Is(err, store.ErrSetup) {
			t.Errorf("another store: got %v, want ErrSetup", err)
		}
		if err := sell(r.store); err != nil || r.count(t, "a") != "1" || r.count(t, "b") != "1" {
			t.Errorf("got %v and counts %q, %q, want 1 each", err, r.count(t, "a"), r.count(t, "b"))
		}
	})
}
