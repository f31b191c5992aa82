//go:build integration

package postgres_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/internal/retry"
	"github.com/claimonce/claimonce/internal/testkit/pgtest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/postgres/internal/pooltest"
	"github.com/claimonce/claimonce/store/storetest"
)

// If one of its processes is killed, PostgreSQL ends all others and recovers from its log. So the test runs alone.
func TestEachEntryIsBookedOnceWhenTheServerCrashes(t *testing.T) {
	onBothDrivers(t, func(t *testing.T, book booker) {
		b := newBank(t)
		// Three COMMITs kill their own process. A folder remembers each, because the database will not.
		b.atCommit(t, `IF NEW.key IN ('10', '30', '50') THEN EXECUTE format(
			$q$COPY (SELECT WHERE false) TO PROGRAM '! mkdir ../%s.%s || kill -9 %s'$q$,
			current_schema, NEW.key, pg_backend_pid()); END IF`)
		b.bookEach(t, 60, book(b, succeed), func(error) bool { return retry.Sleep(t.Context(), time.Second/4) })
		const crashes = `SELECT count(*) FROM pg_ls_dir('..') AS name WHERE starts_with(name, current_schema)`
		if got := pgtest.Value[int](t, b.pool, crashes); got != 3 {
			t.Errorf("got %d crashes, want 3", got)
		}
	})
}

func TestStoreKeepsTheContractBehindPgBouncer(t *testing.T) {
	b := bankOn(t, pooltest.Connect(t, pgtest.BouncerURL(t)))
	storetest.Run(t, storetest.Rig{Open: func() (store.Store, error) { return b.store, nil }})
}

func TestLostCommitsBehindPgBouncer(t *testing.T) {
	t.Parallel()
	booksOnceWhenCommitsAreLost(t, pgtest.BouncerURL)
}

func TestLostPreparedStatementIsExplained(t *testing.T) {
	t.Parallel()
	b := newBank(t, func(cfg *pgxpool.Config) { cfg.MaxConns = 1 })
	pgtest.Exec(t, b.pool, `DEALLOCATE ALL`) // as if a pooler had switched connections
	if err := b.store.Check(t.Context()); !strings.Contains(fmt.Sprint(err), "default_query_exec_mode=exec") {
		t.Errorf("got %v, want the setting for poolers", err)
	}
}
