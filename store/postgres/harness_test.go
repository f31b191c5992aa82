//go:build integration

package postgres_test

import (
	"bytes"
	"cmp"
	"context"
	"database/sql"
	"errors"
	"io/fs"
	"net"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/testkit/pgtest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/postgres"
	"github.com/claimonce/claimonce/store/postgres/internal/pooltest"
)

// A fixture is a test fixture that holds a store and an application table of ledger entries in an isolated schema.
type fixture struct {
	pool   *pgxpool.Pool
	store  *postgres.Store
	client *dedupe.Client
}

const insertEntry = `INSERT INTO entries (key) VALUES ($1) RETURNING id`

var key = store.Key{Tenant: "acme", Operation: "book", ID: "entry-1"}

var transactional = dedupe.Config{Transactional: true, MaxAttempts: 100}

func newFixture(t *testing.T, edits ...func(*pgxpool.Config)) fixture {
	t.Helper()
	return fixtureOn(t, pooltest.Connect(t, pgtest.NewSchemaURL(t), edits...))
}

func fixtureOn(t *testing.T, pool *pgxpool.Pool) fixture {
	t.Helper()
	applyMigrations(t, pool)
	pgtest.MustExec(t, pool, `CREATE TABLE entries (id bigserial PRIMARY KEY, key text NOT NULL)`)
	records := postgres.New(pool)
	wantErr(t, records.Check(t.Context()), nil)
	return fixture{pool, records, dedupetest.NewClient(t, records, dedupe.AtLeastOnce(), transactional)}
}

type execer interface {
	Exec(ctx context.Context, statement string, args ...any) (pgconn.CommandTag, error)
}

// applyMigrations executes the migration files directly. It avoids an explicit COMMIT because some tests use a proxy
// that drops the connection when it sees one.
func applyMigrations(t *testing.T, db execer) {
	t.Helper()
	names, err := fs.Glob(postgres.Migrations(), "*")
	wantErr(t, err, nil)
	for _, name := range names {
		statements, err := fs.ReadFile(postgres.Migrations(), name)
		wantErr(t, err, nil)
		pgtest.MustExec(t, db, string(statements))
	}
}

type handler = func(context.Context, *dedupe.Operation) (int64, error)

func (b fixture) do(t *testing.T, key store.Key, h handler) (int64, error) {
	reply, err := dedupetest.Do(t.Context(), b.client, key, []byte(`{}`), h)
	return reply.Value, err
}

// bookEach inserts n entries concurrently, retrying each failed call as long as again returns true for its error. It
// then checks that each entry was inserted exactly once and that its caller received the right ID.
func (b fixture) bookEach(t *testing.T, n int, h handler, again func(error) bool) {
	t.Helper()
	ids := make([]int64, n)
	var callers sync.WaitGroup
	for i := range ids {
		callers.Go(func() {
			var err error
			for try := true; try; try = err != nil && again != nil && again(err) {
				ids[i], err = b.do(t, nthKey(i), h)
			}
			if err != nil {
				t.Error(err)
			}
		})
	}
	callers.Wait()
	b.pool.Reset() // A fault may have broken idle connections.
	stored := pgtest.QueryValue[[]int64](t, b.pool, `SELECT array_agg(id ORDER BY key::int) FROM entries`)
	if !slices.Equal(ids, stored) {
		t.Errorf("callers got IDs %v, want the stored IDs %v", ids, stored)
	}
}

func nthKey(i int) store.Key { return store.Key{Operation: "book", ID: strconv.Itoa(i)} }

func (b fixture) wantEntries(t *testing.T, want int) {
	t.Helper()
	if got := pgtest.QueryValue[int](t, b.pool, `SELECT count(*) FROM entries`); got != want {
		t.Errorf("got %d entries, want %d", got, want)
	}
}

func (b fixture) put(t *testing.T, rec store.Record) {
	t.Helper()
	rec.Schema, rec.Revision = cmp.Or(rec.Schema, store.SchemaVersion), "1"
	_, err := b.store.CompareAndSwap(t.Context(), rec.Key, store.AbsentAt(time.Now()), rec)
	wantErr(t, err, nil)
}

func wantErr(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("got error %v, want %v", got, want)
	}
}

// A booker returns a handler that inserts an entry and, before the transaction ends, runs the given callback.
type booker func(b fixture, then func() error) handler

func succeed() error { return nil }

func bookWithPgx(_ fixture, then func() error) handler {
	return func(ctx context.Context, op *dedupe.Operation) (int64, error) {
		return postgres.Tx(ctx, op, func(tx pgx.Tx) (id int64, err error) {
			err = tx.QueryRow(ctx, insertEntry, op.Key().ID).Scan(&id)
			return id, cmp.Or(err, then())
		})
	}
}

func bookWithSQL(b fixture, then func() error) handler {
	db := stdlib.OpenDBFromPool(b.pool)
	return func(ctx context.Context, op *dedupe.Operation) (int64, error) {
		return postgres.SQLTx(ctx, op, db, func(tx *sql.Tx) (id int64, err error) {
			err = tx.QueryRowContext(ctx, insertEntry, op.Key().ID).Scan(&id)
			return id, cmp.Or(err, then())
		})
	}
}

func onBothDrivers(t *testing.T, test func(t *testing.T, book booker)) {
	t.Run("pgx", func(t *testing.T) { test(t, bookWithPgx) })
	t.Run("sql", func(t *testing.T) { test(t, bookWithSQL) })
}

type fault int

const (
	none         fault = iota
	loseRequest        // the connection drops before the request is sent
	loseResponse       // the request is sent, but the connection drops before the response arrives
	goSilent           // the request is lost, and the server never learns that the client is gone
)

// A proxy wraps a pool's network connections to inject faults. Each request that contains marker gets the next fault in
// the list, which repeats when exhausted.
type proxy struct {
	marker string
	faults []fault
	seen   atomic.Int64
	silent atomic.Value // the net.Conn that goSilent leaves open
}

const (
	commitMarker = "commit\x00"
	cancelMarker = "\x04\xd2\x16\x2e" // pgx sends a cancel request when a connection breaks; the proxy drops that too.
	recordMarker = `"revision":`      // Matches a record write, which autocommits outside a transaction.
)

var errCut = errors.New("the proxy cut the connection")

func (p *proxy) install(cfg *pgxpool.Config) {
	dial := cfg.ConnConfig.DialFunc
	cfg.ConnConfig.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return &proxiedConn{Conn: conn, proxy: p}, nil
	}
}

type proxiedConn struct {
	net.Conn

	proxy *proxy
	cut   atomic.Bool
}

func (c *proxiedConn) Write(request []byte) (int, error) {
	p := c.proxy
	if c.cut.Load() || bytes.Index(request, []byte(cancelMarker)) == 4 {
		return 0, errCut
	}
	if !bytes.Contains(request, []byte(p.marker)) {
		return c.Conn.Write(request)
	}
	switch p.faults[int(p.seen.Add(1)-1)%len(p.faults)] {
	case none:
		return c.Conn.Write(request)
	case loseResponse:
		_, _ = c.Conn.Write(request)
	case goSilent:
		p.silent.Store(c.Conn)
	}
	c.cut.Store(true)
	return len(request), errCut
}

func (c *proxiedConn) Read(response []byte) (int, error) {
	if c.cut.Load() {
		return 0, errCut
	}
	return c.Conn.Read(response)
}

func (c *proxiedConn) Close() error {
	if c.proxy.silent.Load() == c.Conn {
		return nil
	}
	return c.Conn.Close()
}
