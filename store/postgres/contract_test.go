//go:build integration

package postgres_test

import (
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/pgtest"
	"github.com/claimonce/claimonce/store/postgres"
	"github.com/claimonce/claimonce/store/storetest"
)

func TestP1_StoreKeepsTheContract(t *testing.T) {
	pool := pgtest.Pool(t)
	if err := postgres.CreateTable(t.Context(), pool); err != nil {
		t.Fatal(err)
	}
	if _, err := postgres.Open(t.Context(), pool); err != nil {
		t.Fatal(err)
	}
	storetest.Run(t, storetest.Rig{Open: func() (dedupe.Store, error) { return postgres.New(pool), nil }})
}
