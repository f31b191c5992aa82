//go:build integration

package main

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/consoletest"
	"github.com/claimonce/claimonce/internal/pgtest"
	"github.com/claimonce/claimonce/store/postgres"
)

// onPostgres returns a terminal in real time, without any AWS.
func onPostgres(t *testing.T) (*rig, *pgxpool.Pool) {
	t.Parallel()
	address := pgtest.URL(t)
	pool := pgtest.Connect(t, address)
	r := &rig{t: t, store: postgres.New(pool), env: map[string]string{"CLAIMONCE_OPERATOR": "ann"}}
	r.wantSays("table create --postgres "+address, "table claimonce_records: created\ntable claimonce_audit: created")
	r.env["CLAIMONCE_POSTGRES"] = address
	return r, pool
}

func TestPostgresDecidesNothingWithoutATrail(t *testing.T) {
	r, pool := onPostgres(t)
	r.leave("lost", true, errReset)
	pgtest.Exec(t, pool, `DROP TABLE claimonce_audit`)
	for _, line := range []string{"table check", "resolve lost -o refund -t acme --reason paid --yes"} {
		if out := r.does(line, exitFailed); !strings.Contains(out, "claimonce table create") {
			t.Errorf("%s: got %q, want it to say how to create the table", line, out)
		}
	}
	r.wantState(keyOf("lost"), dedupe.StateUnknown)
	r.wantSays("table create", "table claimonce_records: ok\ntable claimonce_audit: created")
	r.does("table check", 0)
}

// The role has only the privileges that docs/postgres.md lists.
func TestO3_PostgresOperatorLooksAndDecides(t *testing.T) {
	r, pool := onPostgres(t)
	role := pgtest.Value[string](t, pool, `SHOW search_path`)
	pgtest.Exec(t, pool, fmt.Sprintf(`CREATE ROLE %[1]s LOGIN; GRANT USAGE ON SCHEMA %[1]s TO %[1]s;
		GRANT SELECT ON claimonce_records, claimonce_audit TO %[1]s`, role))
	r.env["CLAIMONCE_POSTGRES"] = strings.Replace(r.env["CLAIMONCE_POSTGRES"], "user=postgres", "user="+role, 1)
	r.leave("lost", true, errReset)
	for _, line := range []string{"list --attention", "list --state unknown", "inspect lost -o refund -t acme"} {
		r.wantSays(line, "lost")
	}
	r.console("", func(b consoletest.Page) { b.Get("").Reads("lost") })
	const fail = "fail lost -o refund -t acme --reason declined --yes"
	r.does(fail, exitFailed)

	pgtest.Exec(t, pool, `GRANT UPDATE ON claimonce_records TO `+role+`; GRANT INSERT ON claimonce_audit TO `+role)
	r.does(fail, 0)
	r.wantState(keyOf("lost"), dedupe.StateFailed)
	r.wantSameDecisions()
	r.wantSays("decisions", role)
}

func TestPostgresArchivesAndPurges(t *testing.T) {
	r, pool := onPostgres(t)
	old := time.Now().AddDate(0, -2, 0)
	for id, rec := range map[string]dedupe.Record{
		"completed": {State: dedupe.StateCompleted, ExpiresAt: old},
		"released":  {State: dedupe.StateReleased, ExpiresAt: old},
		"voided":    {State: dedupe.StateCompleted, Generation: 1, Result: &dedupe.Result{Body: []byte("1")}},
	} {
		rec.Schema, rec.Key, rec.Revision, rec.ClaimedAt = dedupe.SchemaVersion, keyOf(id), "1", old
		if _, err := r.store.Swap(t.Context(), rec.Key, dedupe.AbsentAt(old), rec); err != nil {
			t.Fatal(err)
		}
	}
	r.wantSays("purge", "2 expired")
	r.wantSays("archive --remove --to "+filepath.Join(t.TempDir(), "archive"), "1 removed")
	r.wantSays("purge --yes", "1 deleted")
	got := pgtest.Value[string](t, pool, `SELECT string_agg(key || (record ->> 'result'), ',') FROM claimonce_records`)
	if want := `voided{"omitted": "archived"}`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestPostgresDoctorWithKafkaNeedsNoAWS(t *testing.T) {
	r, _ := onPostgres(t)
	_, brokers := openTopics(r, "refunds", "refunds.dead")
	flags := " -o refund --topic refunds --dead-letters refunds.dead --brokers " + brokers
	r.wantSays("doctor"+flags, "claimonce_records")
}

func TestPostgresPasswordIsNeverPrinted(t *testing.T) {
	r, _ := onPostgres(t)
	r.does("purge --table other", exitUsage)
	r.env["CLAIMONCE_POSTGRES"] = "postgres://ann:se/cret@db/shop?pool_max_conns=x"
	for line, code := range map[string]int{
		"--help": 0, "purge": exitUsage,
		"purge --postgres postgres://ann:secret@db/shop": exitUsage, "purge --postgres password=secret": exitUsage,
	} {
		if out := r.does(line, code); strings.Contains(out, "cret") {
			t.Errorf("%s: got %q, want no password", line, out)
		}
	}
}
