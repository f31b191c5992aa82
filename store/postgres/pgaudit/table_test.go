//go:build integration

package pgaudit_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/internal/testkit/audittest"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/pgtest"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/postgres/internal/pooltest"
	"github.com/claimonce/claimonce/store/postgres/pgaudit"
)

func setUp(t *testing.T, pool *pgxpool.Pool) *pgaudit.Table {
	t.Helper()
	table := pgaudit.New(pool)
	if err := table.Check(t.Context()); !errors.Is(err, store.ErrMisconfigured) {
		t.Fatalf("without a table: got %v, want ErrMisconfigured", err)
	}
	_, createErr := pgaudit.Migrate(t.Context(), pool)
	if err := errors.Join(createErr, table.Check(t.Context())); err != nil {
		t.Fatal(err)
	}
	return table
}

func TestTablePassesConformanceTests(t *testing.T) {
	t.Parallel()
	audittest.RunConformanceTests(t, func(t *testing.T) audittest.TableUnderTest { return setUp(t, pooltest.Pool(t)) })
}

func TestTablePassesConformanceTestsBehindPgBouncer(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	open := func(t *testing.T) *pgaudit.Table { return setUp(t, pooltest.Connect(t, pgtest.PgBouncerURL(t))) }
	audittest.RunConformanceTests(t, func(t *testing.T) audittest.TableUnderTest { return open(t) })
	testSweepRetention(t, open(t))
}

func TestMigrationsMatchSchemaCheck(t *testing.T) {
	t.Parallel()
	pooltest.MigrationSuite{
		Table: "claimonce_audit", Files: pgaudit.Migrations(), Migrate: pgaudit.Migrate,
		Check: func(ctx context.Context, pool *pgxpool.Pool) error { return pgaudit.New(pool).Check(ctx) },
	}.Run(t)
}

func TestAppendRequiresOnlyInsertPrivilege(t *testing.T) {
	t.Parallel()
	pool := pooltest.Connect(t, pgtest.NewSchemaURL(t), func(cfg *pgxpool.Config) { cfg.MaxConns = 1 })
	table := setUp(t, pool)
	pgtest.MustExec(t, pool, fmt.Sprintf(`CREATE ROLE %[1]s; GRANT USAGE ON SCHEMA %[1]s TO %[1]s;
		GRANT INSERT ON claimonce_audit TO %[1]s; SET ROLE %[1]s`,
		pgtest.QueryValue[string](t, pool, `SHOW search_path`)))
	if err := table.Check(t.Context()); err != nil {
		t.Error(err)
	}
	audittest.MustAppend(t, table, audittest.SampleEntries(audittest.NthOperationKey(1), 2)...)
	if _, err := table.Sweep(t.Context(), time.Hour); !errors.Is(err, store.ErrMisconfigured) {
		t.Errorf("Sweep with only the INSERT privilege: got %v, want ErrMisconfigured", err)
	}
}

func TestWorkerWithTheDocumentedGrantCannotForgeADecision(t *testing.T) {
	t.Parallel()
	address, list := pgtest.NewSchemaURL(t), audittest.SampleEntries(audittest.NthOperationKey(1), 3)
	table := setUp(t, pooltest.Connect(t, address))
	list[0].Operator, list[2].Operator = "kim", "kim"
	audittest.MustAppend(t, table, list[0])

	worker := pooltest.Connect(t, address, func(cfg *pgxpool.Config) { cfg.MaxConns = 1 })
	pgtest.MustExec(t, worker, fmt.Sprintf(`CREATE ROLE %[1]s; GRANT USAGE ON SCHEMA %[1]s TO %[1]s;
		GRANT INSERT (time, id, key_hash, event, outcome, entry) ON claimonce_audit TO %[1]s; SET ROLE %[1]s`,
		pgtest.QueryValue[string](t, worker, `SHOW search_path`)))
	audittest.MustAppend(t, pgaudit.New(worker), list[1])
	if err := pgaudit.New(worker).Append(t.Context(), list[2:]); !errors.Is(err, store.ErrMisconfigured) {
		t.Errorf("appending a decision as a worker: got %v, want ErrMisconfigured", err)
	}
	forged := list[2]
	forged.Caller = "kim"
	pgtest.MustExec(t, worker,
		`INSERT INTO claimonce_audit (time, id, key_hash, event, entry) VALUES ($1, $2, $3, '', $4)`,
		forged.Time, forged.ID, forged.KeyHash, forged)

	audittest.WantEntryOperators(t, table, "kim", "", "unverified: kim")
	if got, err := table.Decisions(t.Context(), time.Time{}); err != nil || len(got) != 1 {
		t.Errorf("got decisions %+v, %v, want only the genuine one", got, err)
	}
}

func TestCorruptRowDoesNotHideOtherEntries(t *testing.T) {
	t.Parallel()
	pool := pooltest.Pool(t)
	table, list := setUp(t, pool), audittest.SampleEntries(audittest.NthOperationKey(1), 3)
	audittest.MustAppend(t, table, list[0], list[2])
	pgtest.MustExec(t, pool, `INSERT INTO claimonce_audit (time, id, key_hash, event, outcome, entry)
		VALUES ($1, $2, $3, '', 'failed', '{"time":"yesterday"}')`, list[1].Time, list[1].ID, list[1].KeyHash)
	got, err := audit.History(t.Context(), table, audittest.NthOperationKey(1))
	if err != nil || len(got) != 3 || got[1].Event != audit.EventDropped || got[1].Time.IsZero() {
		t.Errorf("got history %+v, %v, want an EventDropped marker between the two valid entries", got, err)
	}
	got, _, err = table.Outcomes(t.Context(), time.Time{}, 10)
	if err != nil || slices.ContainsFunc(got, func(e audit.Entry) bool { return e.ID == list[1].ID }) {
		t.Errorf("got outcomes %+v, %v, want none for the corrupt row", got, err)
	}
}

func TestSweepKeepsEntriesWithinRetentionPeriod(t *testing.T) {
	t.Parallel()
	testSweepRetention(t, setUp(t, pooltest.Pool(t)))
}

func testSweepRetention(t *testing.T, table *pgaudit.Table) {
	list := audittest.SampleEntries(audittest.NthOperationKey(1), 1200)
	for i := range list {
		list[i].Time = time.Now().AddDate(0, 0, -2*i)
	}
	audittest.MustAppend(t, table, list...)
	if _, err := table.Sweep(t.Context(), 400); err == nil {
		t.Error("a retention of 400 ns was accepted")
	}
	if deleted, err := table.Sweep(t.Context(), 24*time.Hour); deleted != len(list)-1 || err != nil {
		t.Errorf("got %d deleted and error %v, want all but one", deleted, err)
	}
	got, err := audit.History(t.Context(), table, audittest.NthOperationKey(1))
	audittest.WantEntriesInOrder(t, got, err, 1)
}

// An operator's change is applied after its audit entry is appended. Append must wait for the standby so that a
// failover cannot keep the change but lose the entry.
func TestAppendWaitsForTheStandby(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	pair := pooltest.NewReplicaPair(t)
	table, entries := setUp(t, pooltest.Connect(t, pair.PrimaryURL)),
		audittest.SampleEntries(audittest.NthOperationKey(1), 1)
	pair.DisconnectStandby()
	stop := pair.ExecRepeatedly(pooltest.CancelSyncWaitsSQL)
	for try := range 2 { // The second attempt finds the existing entry and writes nothing.
		if table.Append(t.Context(), entries) == nil {
			t.Errorf("attempt %d: Append succeeded while the standby was disconnected", try+1)
		}
	}
	stop()
	pair.ReconnectStandby()
	audittest.MustAppend(t, table, entries...)
}
