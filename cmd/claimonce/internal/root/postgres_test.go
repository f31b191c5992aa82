//go:build integration

package root_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/testkit/pgtest"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/postgres"
)

// onPostgres returns a CLI harness backed by PostgreSQL. It runs in real time and does not use AWS.
func onPostgres(t *testing.T, newURL func(testing.TB) string) (*harness, *pgxpool.Pool) {
	t.Parallel()
	address := newURL(t)
	pool := pgtest.OpenPool(t, pgxpool.New, address)
	h := &harness{t: t, store: postgres.New(pool), env: map[string]string{"CLAIMONCE_OPERATOR": "ann"}}
	h.wantText("table create --postgres "+address, "table claimonce_records: created\ntable claimonce_audit: created")
	h.env["CLAIMONCE_POSTGRES"] = address
	return h, pool
}

func TestPostgresDecisionsFailWithoutTheAuditTable(t *testing.T) {
	h, pool := onPostgres(t, pgtest.NewSchemaURL)
	h.seed("lost", true, errReset)
	pgtest.MustExec(t, pool, `DROP TABLE claimonce_audit`)
	for _, line := range []string{"table check", "resolve lost -o refund -t acme --skip-steps --reason paid --yes"} {
		if out := h.exec(line, exitFailed); !strings.Contains(out, "claimonce table create") {
			t.Errorf("%s: got %q, want it to say how to create the table", line, out)
		}
	}
	h.wantState(keyOf("lost"), store.StateUnknown)
	h.wantText("table create", "table claimonce_records: ok\ntable claimonce_audit: created")
	h.exec("table check", 0)
}

func TestPostgresTableCreateRepairsMissingIndexButNotMissingColumn(t *testing.T) {
	h, pool := onPostgres(t, pgtest.NewSchemaURL)
	pgtest.MustExec(t, pool, `DROP INDEX claimonce_records_attention`)
	if out := h.exec("table check", exitFailed); !strings.Contains(out, "claimonce_records_attention is missing") {
		t.Errorf("got %q, want the missing index to be reported", out)
	}
	h.wantText("table create", "table claimonce_records: added claimonce_records_attention\ntable claimonce_audit: ok")
	h.exec("table check", 0)

	pgtest.MustExec(t, pool, `ALTER TABLE claimonce_audit DROP outcome`)
	for _, line := range []string{"table check", "table create"} {
		if out := h.exec(line, exitFailed); !strings.Contains(out, "outcome is missing: use ALTER TABLE") {
			t.Errorf("%s: got %q, want the missing column and how to add it", line, out)
		}
	}
}

// The role has only the privileges that docs/postgres.md lists.
func TestPostgresOperatorNeedsOnlyTheDocumentedPrivileges(t *testing.T) {
	h, pool := onPostgres(t, pgtest.NewSchemaURL)
	role := pgtest.QueryValue[string](t, pool, `SHOW search_path`)
	pgtest.MustExec(t, pool, fmt.Sprintf(`CREATE ROLE %[1]s LOGIN; GRANT USAGE ON SCHEMA %[1]s TO %[1]s;
		GRANT SELECT ON claimonce_records, claimonce_audit TO %[1]s`, role))
	h.env["CLAIMONCE_POSTGRES"] = strings.Replace(h.env["CLAIMONCE_POSTGRES"], "user=postgres", "user="+role, 1)
	h.seed("lost", true, errReset)
	for _, line := range []string{"list", "list --state unknown", "inspect lost -o refund -t acme"} {
		h.wantText(line, "lost")
	}
	h.console("", func(b consoletest.BrowserPage) { b.Get("").WantText("lost") })
	const terminate = "terminate --verified lost -o refund -t acme --reason declined --yes"
	h.exec(terminate, exitFailed)

	pgtest.MustExec(t, pool, `GRANT UPDATE ON claimonce_records TO `+role)
	h.exec(terminate, exitFailed)
	h.wantState(keyOf("lost"), store.StateUnknown) // A decision is not applied unless it can be audited.

	pgtest.MustExec(t, pool, `GRANT INSERT ON claimonce_audit TO `+role)
	h.exec(terminate, 0)
	h.wantState(keyOf("lost"), store.StateTerminated)
	h.wantSameDecisions()
	h.wantText("decisions", role)
}

func TestPostgresExportsAndPurges(t *testing.T) { exportsAndPurges(t, pgtest.NewSchemaURL) }

func TestExportsAndPurgesBehindPgBouncer(t *testing.T) {
	basetest.SkipIfShort(t)
	exportsAndPurges(t, pgtest.PgBouncerURL)
}

func exportsAndPurges(t *testing.T, newURL func(testing.TB) string) {
	h, pool := onPostgres(t, newURL)
	old := time.Now().AddDate(0, -2, 0)
	for id, rec := range map[string]store.Record{
		"completed": {State: store.StateCompleted, ExpiresAt: old},
		"retryable": {State: store.StateRetryable, ExpiresAt: old},
		"voided": {
			State: store.StateCompleted, Result: &dedupe.Result{Body: []byte("1")},
			Downstream: store.Downstream{VoidGeneration: 1},
		},
	} {
		rec.Schema, rec.Key, rec.Revision, rec.Lease.ClaimedAt = store.SchemaVersion, keyOf(id), "1", old
		rec.Fingerprint = "f"
		if rec.Terminal() {
			rec.EndedAt = old
		}
		if _, err := h.store.CompareAndSwap(t.Context(), rec.Key, store.AbsentAt(old), rec); err != nil {
			t.Fatal(err)
		}
	}
	h.wantText("purge", "2 expired")
	h.wantText("export --result --remove "+filepath.Join(t.TempDir(), "all.jsonl"), "Removed 1 expired")
	h.wantText("purge --yes", "1 deleted")
	got := pgtest.QueryValue[string](t, pool,
		`SELECT string_agg(key || (record ->> 'result'), ',') FROM claimonce_records`)
	if want := `voided{"omitted": "archived"}`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestPostgresDoctorWithKafkaNeedsNoAWS(t *testing.T) {
	h, _ := onPostgres(t, pgtest.NewSchemaURL)
	_, brokers := openTopics(h, "refunds", "refunds.dead")
	flags := " -o refund --topic refunds --dead-letters refunds.dead --brokers " + brokers
	h.wantText("doctor"+flags, "claimonce_records")
}

func TestPostgresDoctorWarnsWhenExpiredRecordsAreNotDeleted(t *testing.T) {
	h, _ := onPostgres(t, pgtest.NewSchemaURL)
	_, brokers := openTopics(h, "refunds", "refunds.dead")
	now := time.Now()
	for id, expiry := range map[string]time.Time{
		"overdue": now.AddDate(0, 0, -9), "weekly": now.AddDate(0, 0, -7), "live": now.Add(time.Hour), "kept": {},
	} {
		old := now.AddDate(0, 0, -40)
		rec := store.Record{
			Schema: store.SchemaVersion, Key: keyOf(id), Revision: "1", Fingerprint: "f", State: store.StateCompleted,
			Lease: store.Lease{ClaimedAt: old}, EndedAt: old, ExpiresAt: expiry,
		}
		if _, err := h.store.CompareAndSwap(t.Context(), rec.Key, store.AbsentAt(old), rec); err != nil {
			t.Fatal(err)
		}
	}
	h.wantText("doctor -o refund --topic refunds --dead-letters refunds.dead --brokers "+brokers,
		"1 of 4 sampled records expired", "RunSweeper")
}

func TestPostgresRedriveAndDiscardRespectRecordState(t *testing.T) {
	basetest.SkipIfShort(t)
	h, _ := onPostgres(t, pgtest.NewSchemaURL)
	client, brokers := openTopics(h, "refunds", "refunds.dead")
	for id, err := range map[string]error{"lost": dedupe.Unknown(errReset), "declined": dedupe.Permanent(errReset)} {
		key := dedupe.Key{Operation: "refund", ID: id}
		_, _ = dedupetest.Do(t.Context(), h.dedupeClient(dedupe.Config{}), key, []byte("1"),
			func(context.Context, *dedupe.Operation) (int, error) { return 0, err })
		rec, loadErr := h.store.Load(t.Context(), key)
		if loadErr != nil {
			t.Fatal(loadErr)
		}
		sealed := dlqmeta.IdentityOf(key, rec.Lease.Owner).String()
		identity := kgo.RecordHeader{Key: deadletter.AttributeIdentity, Value: []byte(sealed)}
		h.produceDeadLetter(client, id, deadletter.Exhausted, identity)
	}
	h.exec("allow-retry declined -o refund --reason owed --yes", 0)
	h.exec("redrive -o refund --reason reopened --yes --limit 2 --idle 5m "+
		"--topic refunds --dead-letters refunds.dead --brokers "+brokers, exitRejected)
	h.wantState(dedupe.Key{Operation: "refund", ID: "lost"}, store.StateUnknown)
	h.wantState(dedupe.Key{Operation: "refund", ID: "declined"}, store.StateRetryable)
	h.wantRedriven(client, "declined")
	h.wantText("decisions", "reopened")

	discard := "discard lost -o refund --force --reason canceled --yes --limit 1 --idle 5m " +
		"--topic refunds --dead-letters refunds.dead --brokers " + brokers
	wantTexts(t, h.exec(discard, exitRejected), "has not ended")
	h.exec("terminate lost -o refund --verified --reason unpaid --yes", 0)
	h.wantText(discard, "discarded: 1")
	h.wantText("decisions", "canceled (message ")
}

func TestPostgresPasswordIsNeverPrinted(t *testing.T) {
	h, _ := onPostgres(t, pgtest.NewSchemaURL)
	h.exec("purge --table other", exitUsage)
	h.env["CLAIMONCE_POSTGRES"] = "postgres://ann:se/cret@db/shop?pool_max_conns=x"
	for line, code := range map[string]int{
		"--help": 0, "purge": exitUsage,
		"purge --postgres postgres://ann:secret@db/shop": exitUsage, "purge --postgres password=secret": exitUsage,
	} {
		if out := h.exec(line, code); strings.Contains(out, "cret") {
			t.Errorf("%s: got %q, want no password", line, out)
		}
	}
}

func TestUnencodedPostgresPasswordIsRejected(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.env["CLAIMONCE_POSTGRES"] = "postgres://ann:se@cret@db/shop"
		if out := h.exec("list", exitUsage); strings.Contains(out, "cret") || !strings.Contains(out, "@ as %40") {
			t.Errorf("got %q, want advice on encoding and no password", out)
		}
	})
}

func TestPostgresExportAndCompareReportEachUnreadableRecord(t *testing.T) {
	h, pool := onPostgres(t, pgtest.NewSchemaURL)
	for id, change := range map[string]string{
		"torn": `{"state": "torn"}`, "newer": `{"schema": 99}`, "keyless": `{"key": 7}`,
	} {
		h.seed(id, false, nil)
		pgtest.MustExec(t, pool,
			fmt.Sprintf(`UPDATE claimonce_records SET record = record || '%s' WHERE key = '%s'`, change, id))
	}
	out := h.exec("export -o refund "+filepath.Join(t.TempDir(), "all.csv"), exitRejected)
	for _, want := range []string{"refund, key torn", "refund, key newer", keyOf("keyless").Hash(), "is missing 3"} {
		if !strings.Contains(out, want) {
			t.Errorf("got %q, want %q", out, want)
		}
	}
	h.input = "reference,id\n"
	if out := h.exec("compare -o refund -", exitDiscrepancies); !strings.Contains(out, "3 discrepancies") {
		t.Errorf("got %q, want every record reported as unreadable", out)
	}
}

// The operation's only effect is its transaction, so the operator is right to see no effect while the worker is
// stalled. The transaction must not commit once the operator has terminated or resolved the operation.
func TestPostgresStalledWorkerCannotCommitAfterTerminateOrResolve(t *testing.T) {
	for verb, want := range map[string]store.State{
		"terminate --verified": store.StateTerminated, "resolve --skip-steps": store.StateCompleted,
	} {
		t.Run(want.String(), func(t *testing.T) {
			h, pool := onPostgres(t, pgtest.NewSchemaURL)
			pgtest.MustExec(t, pool, `CREATE TABLE credits (cents int)`)
			client, err := dedupe.NewClient(h.store, dedupe.Config{Transactional: true})
			basetest.Must(t, err)
			stall := func(ctx context.Context, op *dedupe.Operation) (string, error) {
				rec := h.wantState(keyOf("o1"), store.StateInProgress)
				for _, at := range []*time.Time{&rec.Lease.ClaimedAt, &rec.Lease.HeartbeatAt, &rec.Lease.LockedUntil} {
					*at = at.Add(-time.Hour)
				}
				_, err := h.store.CompareAndSwap(ctx, rec.Key, store.AtRevision(rec.Revision), rec)
				basetest.Must(t, err)
				h.exec(verb+" o1 -o refund -t acme --reason by~hand --yes", 0)
				return postgres.Tx(ctx, op, func(tx pgx.Tx) (string, error) {
					_, err := tx.Exec(ctx, `INSERT INTO credits VALUES (1200)`)
					return "", err
				})
			}
			_, err = dedupe.Do(t.Context(), client, keyOf("o1"), []byte(`{}`), dedupe.AtLeastOnce(), stall)
			basetest.WantEqual(t, verb+": lease lost", errors.Is(err, dedupe.ErrLeaseLost), true)
			basetest.WantEqual(t, verb+": credits", pgtest.QueryValue[int](t, pool, `SELECT count(*) FROM credits`),
				0)
			h.wantState(keyOf("o1"), want)
		})
	}
}

func TestPostgresExportIsNotResumedOnAnotherTable(t *testing.T) {
	h, pool := onPostgres(t, pgtest.NewSchemaURL)
	other := " --postgres " + pgtest.NewSchemaURL(t)
	h.exec("table create"+other, exitOK)
	// Fill the first page with corrupt rows. The rate is so low that the export is interrupted before the second page.
	pgtest.MustExec(t, pool, `INSERT INTO claimonce_records (id, needs_attention, awaits_relay, sweep_after, record)
		SELECT sha256(n::text::bytea), false, false, now(), '{}' FROM generate_series(1, 1001) n`)
	path := filepath.Join(t.TempDir(), "all.csv")
	ctx, interrupt := context.WithCancel(t.Context())
	go func() {
		defer interrupt()
		for isMissing(path+checkpointSuffix) && ctx.Err() == nil {
			time.Sleep(10 * time.Millisecond)
		}
	}()
	code, _, _ := h.runIn(ctx, "export --rate 0.01 "+path)
	basetest.WantEqual(t, "exit code", code, exitInterrupted)
	wantTexts(t, h.exec("export --resume "+path+other, exitUsage), "this one reads")
	wantTexts(t, h.exec("export --resume "+path, exitRejected), "1001 unreadable")
}

func isMissing(path string) bool {
	_, err := os.Lstat(path)
	return errors.Is(err, os.ErrNotExist)
}
