//go:build integration

package pgaudit_test

import (
	"testing"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/store/postgres"
	"github.com/claimonce/claimonce/store/postgres/internal/pooltest"
)

func TestConsoleDecidesAndRedrivesAcrossRestarts(t *testing.T) {
	t.Parallel()
	pool := pooltest.Pool(t)
	_, err := postgres.Migrate(t.Context(), pool)
	basetest.Must(t, err)
	consoletest.RunRestartTest(t, consoletest.Servers{Store: postgres.New(pool), Trail: setUp(t, pool)})
}

func TestConsolesShareProposals(t *testing.T) {
	t.Parallel()
	consoletest.RunProposalTests(t, func(t *testing.T) consoletest.AuditTable { return setUp(t, pooltest.Pool(t)) })
}
