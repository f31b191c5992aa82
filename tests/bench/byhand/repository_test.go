package byhand_test

import (
	"errors"
	"testing"

	"github.com/claimonce/claimonce/tests/bench/byhand"
	"github.com/claimonce/claimonce/tests/bench/server"
)

func TestClaimedKeyIsNotDuplicateUntilCompleted(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	backend, err := server.NewAWSBackend(ctx, server.Request{})
	if err != nil {
		t.Fatal(err)
	}
	defer backend.Close()
	table := byhand.OpenTable(backend.Task().AWSConfig(), backend.Task().Table)
	repo := &byhand.WatermillKeyRepository{Table: table, Completes: true}

	if duplicate, err := repo.IsDuplicate(ctx, "ch_1"); duplicate || err != nil {
		t.Fatalf("new key: got %v and %v, want false and no error", duplicate, err)
	}
	if duplicate, err := repo.IsDuplicate(ctx, "ch_1"); duplicate || !errors.Is(err, byhand.ErrInProgress) {
		t.Errorf("claimed key: got %v and %v, want false and ErrInProgress", duplicate, err)
	}
	if err := repo.Complete(ctx, "ch_1", "re_1"); err != nil {
		t.Fatal(err)
	}
	if duplicate, err := repo.IsDuplicate(ctx, "ch_1"); !duplicate || err != nil {
		t.Errorf("completed key: got %v and %v, want true and no error", duplicate, err)
	}
}
