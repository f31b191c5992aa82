//go:build integration

package postgres_test

import (
	"bytes"
	"context"
	"database/sql"
	"net"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/testkit/pgtest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/postgres"
	"github.com/claimonce/claimonce/store/postgres/internal/pgtable"
	"github.com/claimonce/claimonce/store/postgres/internal/pooltest"
)

func TestKeepalivesAreSetOnlyDuringTheTransaction(t *testing.T) {
	t.Parallel()
	const show = `SELECT concat_ws(' ', current_setting('tcp_keepalives_idle'),
		current_setting('tcp_keepalives_interval'), current_setting('tcp_user_timeout'))`
	address := pgtest.StartTCPServer(t) + "?tcp_keepalives_idle=300&tcp_keepalives_interval=30"
	b := fixtureOn(t, pooltest.Connect(t, address, twoConnections))
	db := stdlib.OpenDBFromPool(b.pool)
	for name, h := range map[string]func(context.Context, *dedupe.Operation) (string, error){
		"pgx": func(ctx context.Context, op *dedupe.Operation) (string, error) {
			return postgres.Tx(ctx, op, func(tx pgx.Tx) (settings string, err error) {
				err = tx.QueryRow(ctx, show).Scan(&settings)
				return settings, err
			})
		},
		"sql": func(ctx context.Context, op *dedupe.Operation) (string, error) {
			return postgres.SQLTx(ctx, op, db, func(tx *sql.Tx) (settings string, err error) {
				err = tx.QueryRowContext(ctx, show).Scan(&settings)
				return settings, err
			})
		},
	} {
		reply, err := dedupetest.Do(t.Context(), b.client, dedupe.Key{Operation: "book", ID: name}, []byte(`{}`), h)
		wantErr(t, err, nil)
		basetest.WantEqual(t, name+": settings during the transaction", reply.Value, "20 10 60000")
		for _, conn := range b.pool.AcquireAllIdle(t.Context()) {
			basetest.WantEqual(t, name+": settings afterward", pgtest.QueryValue[string](t, conn, show), "300 30 0")
			conn.Release()
		}
	}
}

// PostgreSQL accepts SET TRANSACTION only before the first query, so the keepalives must not be set with a SELECT.
func TestSetTransactionCanBeTheFirstStatement(t *testing.T) {
	t.Parallel()
	got := newFixture(t).execWith(t, withoutCode, `SET TRANSACTION ISOLATION LEVEL REPEATABLE READ`)
	basetest.WantEqual(t, "state", got, store.StateCompleted)
}

// A misspellingConn makes the server reject the statement that sets the keepalives.
type misspellingConn struct{ net.Conn }

func (c misspellingConn) Write(request []byte) (int, error) {
	return c.Conn.Write(bytes.ReplaceAll(request, []byte("tcp_user_timeout"), []byte("tcp_typo_timeout")))
}

func TestFailureToSetKeepalivesRunsNothingAndLeaksNoConnection(t *testing.T) {
	t.Parallel()
	onBothDrivers(t, func(t *testing.T, book booker) {
		b := newFixture(t, twoConnections, func(cfg *pgxpool.Config) {
			cfg.ConnConfig.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
				conn, err := new(net.Dialer).DialContext(ctx, network, address)
				return misspellingConn{conn}, err
			}
		})
		for i := range 3 { // This would exhaust the pool if a failure kept its connection.
			_, err := b.do(t, nthKey(i), book(b, func() error {
				t.Error("the function ran")
				return nil
			}))
			const undefinedObject = "42704"
			if pgtable.SQLState(err) != undefinedObject {
				t.Fatalf("got %v, want the server's error about the setting", err)
			}
		}
	})
}
