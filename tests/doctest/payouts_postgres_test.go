//go:build integration

package doctest_test

import (
	"os"
	"os/exec"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/internal/testkit/pgtest"
)

// The payout example is meant to be copied, so its tests cannot import the internal package pgtest. Instead, this test
// runs them with the URL of a PostgreSQL server.
func TestPayoutScenariosPassOnPostgres(t *testing.T) {
	t.Parallel()
	url := pgtest.NewSchemaURL(t)
	cmd := exec.CommandContext(t.Context(), "go", "test", "-tags=long", "-count=1", "-parallel=4", "-timeout=5m", ".")
	cmd.Dir = "../../examples/payout/internal/demo"
	cmd.Env = append(os.Environ(), "PAYOUT_TEST_POSTGRES_URL="+url)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	const countTables = `SELECT count(*) FROM pg_tables WHERE schemaname LIKE 'payout_test_%' AND tablename = 'payouts'`
	if got := pgtest.QueryValue[int](t, pgtest.OpenPool(t, pgxpool.New, url), countTables); got == 0 {
		t.Error("got no payouts table, want the scenarios to have used PostgreSQL")
	}
}
