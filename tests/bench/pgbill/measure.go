// Package pgbill measures the load that each message puts on a real PostgreSQL server. It counts bytes and calls rather
// than time, so the results do not depend on the machine.
package pgbill

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/internal/std/backoff"
)

// A Contender is a deduplication approach to be measured, such as claimonce or an inbox table.
type Contender struct {
	Name  string
	Table string // name of the table that holds one row per message
	Lacks string // missing guarantees, shown in the "limits" column

	// SetUp creates the contender's tables. It is not measured.
	SetUp func(ctx context.Context, pool *pgxpool.Pool) error
	// Run processes the given number of messages, using UUIDLikeKey(i) as the key of message i, and returns when all
	// are done.
	Run func(ctx context.Context, pool *pgxpool.Pool, messages int) error
}

// A MessageCost is the cost of one message.
type MessageCost struct {
	RoundTrips, Commits, Updates float64
	Log, Disk                    float64 // bytes
	HeapOnly                     float64 // fraction of updates that did not write to an index
}

// keySuffix is the suffix shared by all message keys.
const keySuffix = "-6b0d-4c7e-9a51-2f3d8c7b1e90"

// UUIDLikeKey returns a UUID-shaped key for message i. Consecutive keys are scattered, as random UUIDs would be.
func UUIDLikeKey(i int) string {
	const spread = 2654435761 // odd, so that no two keys are equal
	return fmt.Sprintf("%08x%s", i*spread%(1<<32), keySuffix)
}

// InsertLedgerEntry inserts the business row that a handler writes for each message.
func InsertLedgerEntry(ctx context.Context, tx pgx.Tx, amount int) (id int64, err error) {
	err = tx.QueryRow(ctx, `INSERT INTO entries (amount) VALUES ($1) RETURNING id`, amount).Scan(&id)
	return id, err
}

// A costMeter runs contenders, one at a time.
type costMeter struct {
	admin    *pgxpool.Pool // has the contender's tables on its search_path
	messages int
}

func (m costMeter) measureContender(ctx context.Context, c Contender) (MessageCost, error) {
	const reset = `DROP SCHEMA public CASCADE; CREATE SCHEMA public;
		CREATE TABLE entries (id bigserial PRIMARY KEY, amount int)`
	if _, err := m.admin.Exec(ctx, reset); err != nil {
		return MessageCost{}, err
	}
	if err := c.SetUp(ctx, m.admin); err != nil {
		return MessageCost{}, err
	}
	// The first change to a page after a checkpoint writes the whole page to the WAL. Force a checkpoint now so that
	// one does not occur mid-run and skew the results.
	if _, err := m.admin.Exec(ctx, `CHECKPOINT`); err != nil {
		return MessageCost{}, err
	}
	const position = `SELECT (pg_current_wal_insert_lsn() - '0/0')::float8,
		pg_snapshot_xmax(pg_current_snapshot())::text::float8`
	var before, after MessageCost
	if err := m.admin.QueryRow(ctx, position).Scan(&before.Log, &before.Commits); err != nil {
		return MessageCost{}, err
	}
	roundTrips, err := m.runContender(ctx, c)
	if err != nil {
		return MessageCost{}, err
	}
	if err := m.admin.QueryRow(ctx, position).Scan(&after.Log, &after.Commits); err != nil {
		return MessageCost{}, err
	}
	bill, err := m.readTableStats(ctx, c.Table)
	n := float64(m.messages)
	bill.RoundTrips = float64(roundTrips) / n
	bill.Commits = (after.Commits - before.Commits) / n
	bill.Log = (after.Log - before.Log) / n
	return bill, err
}

// runContender runs c and then waits for its database sessions to close, because their statistics may be incomplete
// until then.
func (m costMeter) runContender(ctx context.Context, c Contender) (roundTrips int64, err error) {
	var trips roundTripCounter
	cfg := m.admin.Config()
	cfg.MaxConns = Handlers + 4
	cfg.ConnConfig.Tracer = &trips
	cfg.ConnConfig.RuntimeParams["application_name"] = "contender"
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return 0, err
	}
	err = c.Run(ctx, pool, m.messages)
	pool.Close()
	const sessions = `SELECT EXISTS (SELECT FROM pg_stat_activity WHERE application_name = 'contender')`
	for open := true; open && err == nil; {
		backoff.Sleep(ctx, 50*time.Millisecond)
		err = m.admin.QueryRow(ctx, sessions).Scan(&open)
	}
	return trips.Load(), err
}

// selectTable reads a table's per-message statistics. Disk usage covers the table and its indexes but excludes empty
// pages, which later rows will fill. A busy server allocates up to 4 MB of these at once, which would distort the
// result of a short run. Only message rows are counted, because claimonce's table also holds reconciler checkpoints.
const selectTable = `SELECT live, n_tup_upd::float8 / live, n_tup_hot_upd::float8 / greatest(n_tup_upd, 1),
	(pg_total_relation_size(relid) - pg_relation_size(relid) + pages * current_setting('block_size')::float8) / live
	FROM pg_stat_user_tables,
		(SELECT count(*) AS live, count(DISTINCT (ctid::text::point)[0]) AS pages FROM %[1]s AS r
			WHERE strpos(r::text, $1) > 0) AS heap
	WHERE relid = '%[1]s'::regclass`

func (m costMeter) readTableStats(ctx context.Context, table string) (b MessageCost, err error) {
	var rows int
	statement := fmt.Sprintf(selectTable, table)
	err = m.admin.QueryRow(ctx, statement, keySuffix).Scan(&rows, &b.Updates, &b.HeapOnly, &b.Disk)
	if err == nil && rows != m.messages {
		err = fmt.Errorf("%s has %d rows for %d messages", table, rows, m.messages)
	}
	return b, err
}

// checkOneEntryPerMessage verifies that the last run inserted exactly one ledger entry per message.
func (m costMeter) checkOneEntryPerMessage(ctx context.Context) error {
	var once bool
	const statement = `SELECT count(*) = $1 AND count(DISTINCT amount) = $1 FROM entries`
	if err := m.admin.QueryRow(ctx, statement, m.messages).Scan(&once); err != nil || once {
		return err
	}
	return errors.New("a message was lost or processed twice")
}

// A roundTripCounter is a pgx tracer that counts statements and batches.
type roundTripCounter struct{ atomic.Int64 }

func (c *roundTripCounter) TraceQueryStart(
	ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData,
) context.Context {
	c.Add(1)
	return ctx
}

func (c *roundTripCounter) TraceBatchStart(
	ctx context.Context, _ *pgx.Conn, _ pgx.TraceBatchStartData,
) context.Context {
	c.Add(1)
	return ctx
}

func (*roundTripCounter) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData)     {}
func (*roundTripCounter) TraceBatchQuery(context.Context, *pgx.Conn, pgx.TraceBatchQueryData) {}
func (*roundTripCounter) TraceBatchEnd(context.Context, *pgx.Conn, pgx.TraceBatchEndData)     {}
