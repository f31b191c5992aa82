//go:build integration

package postgres_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/std/backoff"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/testkit/pgtest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/postgres"
	"github.com/claimonce/claimonce/store/postgres/internal/pooltest"
	"github.com/claimonce/claimonce/store/storetest"
)

func TestMigrationsMatchSchemaCheck(t *testing.T) {
	t.Parallel()
	pooltest.MigrationSuite{
		Table: "claimonce_records", Files: postgres.Migrations(), Migrate: postgres.Migrate,
		Check: func(ctx context.Context, pool *pgxpool.Pool) error { return postgres.New(pool).Check(ctx) },
	}.Run(t)
}

func TestStoreClosesOnlyItsOwnPool(t *testing.T) {
	t.Parallel()
	url := pgtest.NewSchemaURL(t)
	own, shared := postgres.Database(url), fixtureOn(t, pooltest.Connect(t, url)).store
	wantErr(t, own.Check(t.Context()), nil)
	own.Close()
	shared.Close()
	wantErr(t, shared.Check(t.Context()), nil)
	if own.Check(t.Context()) == nil {
		t.Error("the store's own pool is still open after Close")
	}
}

func TestCheckExplainsHowToFixMisconfiguration(t *testing.T) {
	t.Parallel()
	for mistake, advice := range map[string]string{
		`DROP TABLE claimonce_records`:               "claimonce table create",
		`ALTER TABLE claimonce_records SET UNLOGGED`: "SET LOGGED",
		`SET synchronous_commit = off`:               "set synchronous_commit",
		`SET default_transaction_read_only = on`:     "connect to the primary",
		`SET ROLE pg_read_all_data`:                  "grant SELECT, INSERT and UPDATE",
	} {
		mistaken := pooltest.Connect(t, newFixture(t).pool.Config().ConnString(), func(cfg *pgxpool.Config) {
			cfg.AfterConnect = func(ctx context.Context, conn *pgx.Conn) error { return errOf(conn.Exec(ctx, mistake)) }
		})
		err := postgres.New(mistaken).Check(t.Context())
		if !errors.Is(err, store.ErrMisconfigured) || !strings.Contains(err.Error(), advice) {
			t.Errorf("%s: got %v, want ErrMisconfigured with %q", mistake, err, advice)
		}
	}
}

// Stored field names come from struct tags. If this test fails after you rename a field, restore the original tag.
func TestStoredFormatIsReadableAndStable(t *testing.T) {
	t.Parallel()
	for _, file := range []string{
		"v0.1/postgres", "additions/postgres", "additions/postgres-search-lag", "additions/postgres-max-search-lag",
		"additions/postgres-missed-payment",
	} {
		t.Run(file, func(t *testing.T) { checkPinnedRecord(t, "../../tests/compat/"+file+".json") })
	}
}

func checkPinnedRecord(t *testing.T, file string) {
	t.Helper()
	stored, err := os.ReadFile(file)
	wantErr(t, err, nil)
	b := newFixture(t)
	b.put(t, store.Record{Key: key, State: store.StateRetryable})
	pgtest.MustExec(t, b.pool, `UPDATE claimonce_records SET record = $1`, stored)
	rec, err := b.store.Load(t.Context(), key)
	wantErr(t, err, nil)
	_, err = b.store.CompareAndSwap(t.Context(), key, store.AtRevision(rec.Revision), rec)
	wantErr(t, err, nil)

	got := pgtest.QueryValue[string](t, b.pool,
		`SELECT concat_ws(' ', left(encode(id, 'hex'), 16), tenant, operation, key,
		state, record #>> '{result,body}', record = $1) FROM claimonce_records`, stored)
	if want := key.Hash() + ` acme book entry-1 completed {"id":7} t`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if _, ok := b.store.Describe().ClockSkew(); !ok {
		t.Error("the clock skew is still unknown after two calls")
	}
}

func TestCorruptRecordNeverLooksAbsent(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	for _, corruption := range []string{
		`'null'`, `'[]'`, `record - 'state'`, `record - 'revision'`, `record || '{"state":"secret"}'`,
		`record || '{"attempt":"secret"}'`, `record || '{"steps":[1]}'`, `record || '{"expires_at":{}}'`,
		`record || '{"steps":[{"state":"secret"}]}'`, `record || '{"labels":["secret"]}'`,
		`record || '{"reason":"base64:secret!"}'`, `record || '{"result":{"headers":{"secret":1}}}'`,
		`record || '{"unknown_effect":false}'`, `record || '{"unknown_effect":null}'`,
	} {
		b.put(t, store.Record{Key: key, State: store.StateCompleted})
		pgtest.MustExec(t, b.pool, `UPDATE claimonce_records SET record = `+corruption)
		_, err := b.store.Load(t.Context(), key)
		if !errors.Is(err, store.ErrCorrupt) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: got %v, want ErrCorrupt without the value", corruption, err)
		}
		pgtest.MustExec(t, b.pool, `DELETE FROM claimonce_records`)
	}
}

func TestStorePassesConformanceTests(t *testing.T) {
	b := newFixture(t)
	storetest.Run(t, storetest.Harness{Open: func() (store.Store, error) { return postgres.New(b.pool), nil }})
}

func TestStorePassesConformanceTestsWhenCommitsAreLost(t *testing.T) {
	basetest.SkipIfShort(t)
	p := &proxy{marker: recordMarker, faults: []fault{3: loseResponse, 10: loseRequest}}
	b := newFixture(t, p.install)
	storetest.Run(t, storetest.Harness{
		RetriesCalls: true, Open: func() (store.Store, error) { return retryingStore{b.store}, nil },
	})
	if p.seen.Load() == 0 {
		t.Error("the proxy saw no write")
	}
}

// retryingStore wraps a store and handles a dropped connection the way the client does: it retries the write, and
// reports success if it finds its own revision already stored.
type retryingStore struct{ *postgres.Store }

func (r retryingStore) CompareAndSwap(
	ctx context.Context, key store.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	before, _ := r.Load(ctx, key)
	current, err := r.Store.CompareAndSwap(ctx, key, expect, next)
	for errors.Is(err, errCut) {
		current, err = r.Store.CompareAndSwap(ctx, key, expect, next)
		unreadable := next.Schema > store.SchemaVersion && errors.Is(err, store.ErrNewerSchema)
		if unreadable || current.Revision == next.Revision && before.Revision != next.Revision {
			return next, nil
		}
	}
	return current, err
}

// This test cannot run in parallel, because killing one backend makes PostgreSQL terminate all the others and recover
// from its write-ahead log.
func TestEachEntryIsInsertedOnceWhenServerCrashes(t *testing.T) {
	basetest.SkipIfShort(t)
	onBothDrivers(t, func(t *testing.T, book booker) {
		b := newFixture(t)
		// Three of the COMMITs kill their own backend, once each. Each kill is recorded by creating a directory,
		// because the crash would roll back anything written to the database.
		b.atCommit(t, `IF NEW.key IN ('10', '30', '50') THEN EXECUTE format(
			$q$COPY (SELECT WHERE false) TO PROGRAM '! mkdir ../%s.%s || kill -9 %s'$q$,
			current_schema, NEW.key, pg_backend_pid()); END IF`)
		b.bookEach(t, 60, book(b, succeed), func(error) bool { return backoff.Sleep(t.Context(), time.Second/4) })
		const crashes = `SELECT count(*) FROM pg_ls_dir('..') AS name WHERE starts_with(name, current_schema)`
		if got := pgtest.QueryValue[int](t, b.pool, crashes); got != 3 {
			t.Errorf("got %d crashes, want 3", got)
		}
	})
}

func TestStorePassesConformanceTestsBehindPgBouncer(t *testing.T) {
	basetest.SkipIfShort(t)
	b := fixtureOn(t, pooltest.Connect(t, pgtest.PgBouncerURL(t)))
	storetest.Run(t, storetest.Harness{Open: func() (store.Store, error) { return b.store, nil }})
}

func TestLostCommitsCauseNoDuplicatesBehindPgBouncer(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	testInsertsOnceWithLostCommits(t, pgtest.PgBouncerURL)
}

func TestMissingPreparedStatementErrorSuggestsPoolerSetting(t *testing.T) {
	t.Parallel()
	b := newFixture(t, func(cfg *pgxpool.Config) { cfg.MaxConns = 1 })
	pgtest.MustExec(t, b.pool, `DEALLOCATE ALL`) // as if a pooler had switched connections
	if err := b.store.Check(t.Context()); !strings.Contains(fmt.Sprint(err), "default_query_exec_mode=exec") {
		t.Errorf("got %v, want an error that suggests the setting for connection poolers", err)
	}
}

func TestListFiltersAndPaginates(t *testing.T) {
	t.Parallel()
	b, now := newFixture(t), time.Now()
	for id, rec := range map[string]store.Record{
		"a":       {State: store.StateCompleted, Lease: store.Lease{ClaimedAt: now.Add(-time.Hour)}},
		"b":       {State: store.StateUnknown, Lease: store.Lease{ClaimedAt: now.Add(-time.Hour)}},
		"c":       {State: store.StateUnknown, Lease: store.Lease{ClaimedAt: now}},
		"newer":   {State: store.StateUnknown, Schema: store.SchemaVersion + 1},
		"corrupt": {},
	} {
		rec.Key = store.Key{Operation: "book", ID: id}
		b.put(t, rec)
	}
	unknown := []store.State{store.StateUnknown}
	for want, q := range map[string]store.Query{
		"!!abc": {Limit: 2}, "!!bc": {States: unknown}, "!!ab": {ClaimedBefore: now},
		"!!b": {States: unknown, ClaimedBefore: now, Limit: 1},
	} {
		var got []string
		q.OnUnreadable = func(string, error) { got = append(got, "!") } // the "corrupt" and "newer" records
		for more := true; more; more = q.Cursor != "" {
			q.Full = true
			page, err := b.store.List(t.Context(), q)
			wantErr(t, err, nil)
			for _, rec := range page.Records {
				got = append(got, rec.Key.ID)
			}
			q.Cursor = page.NextCursor
		}
		if slices.Sort(got); strings.Join(got, "") != want {
			t.Errorf("got %v, want %s", got, want)
		}
	}
	_, err := b.store.Size(t.Context())
	wantErr(t, err, nil)
}

func TestPurgeSkipsConcurrentlyClaimedKey(t *testing.T) {
	t.Parallel()
	b, now := newFixture(t), time.Now()
	for id, days := range map[string]int{key.ID: -1, "expired": -1, "alive": 1} {
		k := store.Key{Tenant: key.Tenant, Operation: key.Operation, ID: id}
		b.put(t, store.Record{Key: k, State: store.StateCompleted, ExpiresAt: now.AddDate(0, 0, days)})
	}
	claimAgain := func(context.Context) error {
		_, err := b.do(t, key, bookWithPgx(b, succeed))
		return err
	}
	for i, want := range []store.PurgeResult{{Scanned: 3, Deleted: 2}, {Scanned: 3, Deleted: 1}, {Scanned: 2}} {
		got, err := b.store.Purge(t.Context(), store.PurgeRequest{ExpiredBy: now, DryRun: i == 0, Wait: claimAgain})
		if got != want || err != nil {
			t.Errorf("purge %d: got %+v and error %v, want %+v", i, got, err, want)
		}
	}
}

func TestSweepDeletesOnlyExpiredRecords(t *testing.T) {
	t.Parallel()
	b, now := newFixture(t), time.Now()
	old := now.AddDate(0, 0, -30)
	for id, rec := range map[string]store.Record{
		"expired":      {State: store.StateCompleted, ExpiresAt: old},
		"just expired": {State: store.StateCompleted, ExpiresAt: now},
		"later":        {State: store.StateCompleted, ExpiresAt: now.AddDate(0, 0, 1)},
		"newer":        {State: store.StateCompleted, ExpiresAt: old, Schema: store.SchemaVersion + 1},
		"unknown":      {State: store.StateUnknown},
	} {
		rec.Key = store.Key{Operation: "book", ID: id}
		b.put(t, rec)
	}
	pgtest.MustExec(t, b.pool, `UPDATE claimonce_records SET sweep_after = $1`, old)
	// Add more than one batch of rows that must be kept, so that Sweep would loop forever if it did not postpone them.
	pgtest.MustExec(t, b.pool, `INSERT INTO claimonce_records
		(id, record, needs_attention, awaits_relay, expires_at, sweep_after)
		SELECT sha256(id || int4send(n)), record, false, false, expires_at, sweep_after
		FROM claimonce_records, generate_series(2, 1100) n WHERE key IN ('expired', 'unknown')`)

	if deleted, err := b.store.Sweep(t.Context()); deleted != 1100 || err != nil {
		t.Errorf("got %d deleted and error %v, want 1100", deleted, err)
	}
	got := pgtest.QueryValue[string](t, b.pool,
		`SELECT string_agg(DISTINCT key, ', ' ORDER BY key) FROM claimonce_records`)
	if want := "just expired, later, newer, unknown"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// newSkewedStore returns a new store for which the local clock is a week ahead of the database's. The record for key
// looks expired by the local clock, but by the database's clock it has six days left.
func newSkewedStore(t *testing.T) *postgres.Store {
	t.Helper()
	b := newFixture(t, func(cfg *pgxpool.Config) { cfg.ConnConfig.RuntimeParams["search_path"] += ",pg_catalog" })
	b.put(t, store.Record{Key: key, State: store.StateCompleted, ExpiresAt: time.Now().AddDate(0, 0, -1)})
	for _, f := range []string{"now()", "clock_timestamp()"} {
		pgtest.MustExec(t, b.pool,
			`CREATE FUNCTION `+f+` RETURNS timestamptz RETURN pg_catalog.`+f+` - interval '1 week'`)
	}
	b.pool.Reset() // Prepared statements would keep the old functions.
	return postgres.New(b.pool)
}

func TestPurgeKeepsLiveRecordsWhenLocalClockIsAhead(t *testing.T) {
	t.Parallel()
	s := newSkewedStore(t)
	for _, dryRun := range []bool{true, false} {
		page, err := s.Purge(t.Context(), store.PurgeRequest{ExpiredBy: time.Now(), DryRun: dryRun})
		if page.Deleted != 0 || err != nil {
			t.Errorf("dry run %t: got %d deleted and error %v, want 0", dryRun, page.Deleted, err)
		}
	}
}

// Check must measure the clock skew. Otherwise a worker with a fast clock would mistake a live record for an expired
// one on its first claim.
func TestCheckMeasuresClockSkew(t *testing.T) {
	t.Parallel()
	s := newSkewedStore(t)
	wantErr(t, s.Check(t.Context()), nil)
	if ahead, known := s.Describe().ClockSkew(); !known || ahead < 6*24*time.Hour {
		t.Errorf("got a skew of %v (known: %t), want a week", ahead, known)
	}
}

func TestSweepKeepsLiveRecordsWhenDatabaseClockIsAhead(t *testing.T) {
	t.Parallel()
	b := newFixture(t, func(cfg *pgxpool.Config) { cfg.ConnConfig.RuntimeParams["search_path"] += ",pg_catalog" })
	b.put(t, store.Record{Key: key, State: store.StateCompleted, ExpiresAt: time.Now().AddDate(0, 0, 1)})
	pgtest.MustExec(t, b.pool, `CREATE FUNCTION now() RETURNS timestamptz RETURN pg_catalog.now() + interval '1 week'`)
	if deleted, err := b.store.Sweep(t.Context()); deleted != 0 || err != nil {
		t.Errorf("got %d deleted and error %v, want 0", deleted, err)
	}
}

func TestSweeperFindsExpiredRecordByClaimTime(t *testing.T) {
	t.Parallel()
	b, old := newFixture(t), time.Now().AddDate(0, 0, -30)
	b.put(t, store.Record{
		Key: key, State: store.StateInProgress, Window: time.Hour,
		Lease: store.Lease{ClaimedAt: old},
	})
	pgtest.MustExec(t, b.pool, `UPDATE claimonce_records SET expires_at = $1`, old.Add(time.Hour))
	go b.store.RunSweeper(t.Context(), nil)
	for pgtest.QueryValue[bool](t, b.pool, `SELECT EXISTS (TABLE claimonce_records)`) {
		runtime.Gosched()
	}
}

func TestCompletionsUseHOTUpdatesAndDuplicatesDoNotWrite(t *testing.T) {
	t.Parallel()
	b := newFixture(t, func(cfg *pgxpool.Config) { cfg.MaxConns = 1 })
	const operations = 200
	for i := range 2 * operations {
		_, err := b.do(t, nthKey(i/2), func(context.Context, *dedupe.Operation) (int64, error) { return 1, nil })
		wantErr(t, err, nil)
	}
	pgtest.MustExec(t, b.pool, `SELECT pg_stat_force_next_flush()`)
	got := pgtest.QueryValue[[]int](t, b.pool, `SELECT ARRAY[n_tup_ins, n_tup_upd, n_tup_hot_upd]
		FROM pg_stat_user_tables WHERE relid = 'claimonce_records'::regclass`)
	if want := []int{operations, operations, operations}; !slices.Equal(got, want) {
		t.Errorf("got %v inserts, updates and heap-only updates, want %v", got, want)
	}
}

// This test fails if a larger record or a lower fillfactor invalidates the storage figures in docs/postgres.md. It
// measures a single row because the size of the table depends on when vacuum runs. Indexes and partially filled pages
// add about 300 bytes per record.
func TestRefundRecordWithLabelsUsesUnder1500Bytes(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	client := dedupetest.NewClient(t, b.store, dedupe.SameKey(24*time.Hour), dedupe.Config{})
	refund := func(ctx context.Context, op *dedupe.Operation) (string, error) {
		return dedupe.Step(ctx, op, "refund", func(context.Context, string) (string, error) {
			return "re_3MmlLrLkdIwHu7ix0snN0B15", nil
		})
	}
	key := store.Key{Operation: "refund", ID: "9e3779b1-6b0d-4c7e-9a51-2f3d8c7b1e90"}
	labels := dedupe.Labels(map[string]string{"order": "ord_00001234", "amount": "1234 EUR"})
	_, err := dedupetest.Do(t.Context(), client, key, []byte(`{}`), refund, labels)
	wantErr(t, err, nil)
	got := pgtest.QueryValue[int](t, b.pool, `SELECT pg_column_size(r) * 100 / option_value::int
		FROM claimonce_records r, pg_class c, pg_options_to_table(c.reloptions)
		WHERE c.oid = r.tableoid AND option_name = 'fillfactor'`)
	if got >= 1500 {
		t.Errorf("got %d bytes including the row's share of free space, want less than 1500", got)
	}
}

// PostgreSQL resets its statistics counters after a crash, restore or failover. That is also when operators are likely
// to run a comparison, which uses Size to show its progress.
func TestSizeEstimateSurvivesStatisticsReset(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	pgtest.MustExec(t, b.pool, `UPDATE pg_class SET reltuples = 300000 WHERE oid = 'claimonce_records'::regclass`)
	size, err := b.store.Size(t.Context())
	wantErr(t, err, nil)
	if size.Records != 300_000 {
		t.Errorf("got %d records, want 300000, the estimate from the last ANALYZE", size.Records)
	}
}
