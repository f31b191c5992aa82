package pgtable

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
)

// This file implements waiting for the data that a statement wrote or read to reach the synchronous standby. Without
// the wait, a worker could pay based on a claim that exists only on the primary. A failover would lose that claim, and
// another worker would pay again.

// These SELECT expressions produce the server argument of [Table.AwaitReplication]. The value is "" if the server has
// no synchronous standby. Otherwise it is the server's start time, which distinguishes it from the new primary after a
// failover.
const (
	ServerIDExpr = `CASE WHEN ` + noStandbyExpr + ` THEN ` + durableExpr + ` ELSE ` + startTimeExpr + ` END`

	// ServerIDNoWaitExpr is like ServerIDExpr, but also lets the transaction commit without waiting for the standby,
	// since AwaitReplication will wait instead. Never use it in the application's transaction, because other readers of
	// the application's data rely on a synchronous commit.
	ServerIDNoWaitExpr = `CASE WHEN ` + noStandbyExpr + ` THEN ` + durableExpr + `
		WHEN set_config('synchronous_commit', 'local', true) = 'local' THEN ` + startTimeExpr + ` END`

	// durableExpr evaluates to "". If synchronous_commit is off, it turns the setting on for the current transaction,
	// because a crash could otherwise lose a commit that was already reported
	// (https://www.postgresql.org/docs/current/wal-async-commit.html). Check reports the setting too, but not every
	// program calls it, and it cannot see the application's own connections.
	durableExpr = `CASE WHEN current_setting('synchronous_commit') = 'off'
		THEN left(set_config('synchronous_commit', 'on', true), 0) ELSE '' END`

	noStandbyExpr = `current_setting('synchronous_standby_names') = '' OR pg_is_in_recovery()`
	startTimeExpr = `extract(epoch FROM pg_postmaster_start_time())::text`
)

// A commit waits for the standby only if its transaction has an ID and has written to the WAL (see
// RecordTransactionCommit in PostgreSQL's xact.c). Emitting an empty logical message meets both conditions without
// requiring a table or any privileges.
const emptyCommitSQL = `SELECT ` + startTimeExpr + `, pg_logical_emit_message(true, 'claimonce', ''::text),
	set_config('synchronous_commit', 'on', true), set_config('client_min_messages', 'warning', true)`

// AwaitReplication waits until every commit that an earlier statement made or observed on server has reached the
// synchronous standby.
//
// A commit can become visible before it is replicated if its wait for the standby is canceled or the server restarts,
// and readers cannot detect this. AwaitReplication therefore commits a transaction of its own. The standby receives the
// WAL in order, so once it confirms this commit, it also has all earlier ones.
func (t *Table) AwaitReplication(ctx context.Context, server string) error {
	if server == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, CallTimeout)
	defer cancel()
	if err := t.replication.await(ctx, server, func() error { return t.awaitReplication(ctx, server) }); err != nil {
		return fmt.Errorf("no confirmation from the synchronous standby: %w", WithAdvice(ctx, err))
	}
	return nil
}

func (t *Table) awaitReplication(ctx context.Context, server string) error {
	conn, err := t.Pool.Acquire(ctx)
	if err != nil {
		return err
	}
	defer conn.Release()
	confirmedBy, err := commitEmptyTx(ctx, conn.Conn().PgConn())
	if err == nil && confirmedBy != server {
		t.Pool.Reset() // Some connections may still point to the old primary.
		return errors.New("the primary has changed or restarted")
	}
	return err
}

// commitEmptyTx runs emptyCommitSQL and treats any warning as an error. If the wait for the standby is canceled, the
// server sends a warning but still reports success (see SyncRepWaitForLSN in syncrep.c). pgx delivers warnings only to
// a callback set by the pool's owner, so this function reads the protocol messages directly.
func commitEmptyTx(ctx context.Context, conn *pgconn.PgConn) (server string, err error) {
	reader := conn.Exec(ctx, emptyCommitSQL)
	for ended := !conn.IsBusy(); !ended; {
		message, readErr := conn.Frontend().Receive()
		switch m := message.(type) {
		case *pgproto3.DataRow:
			server = string(m.Values[0])
		case *pgproto3.NoticeResponse:
			if m.SeverityUnlocalized == "WARNING" {
				err = errors.New(m.Message)
			}
		case *pgproto3.CommandComplete: // The server sends this message after committing.
			ended = true
		case *pgproto3.ErrorResponse:
			err = pgconn.ErrorResponseToPgError(m)
			ended = true
		case nil:
			err = readErr
			ended = true
		}
	}
	closeErr := reader.Close() // If ctx is done, this cancels the wait on the server.
	return server, cmp.Or(err, closeErr)
}

// replicationWaiter requests one confirmation from the standby at a time and shares a successful result among the
// waiting callers. If each caller waited on its own connection, the pool would have none left for writing an outcome or
// releasing a claim.
type replicationWaiter struct {
	started atomic.Uint64 // number of confirmations started so far

	once sync.Once
	lock chan struct{} // guards the fields below

	lastSucceeded uint64 // sequence number of the last successful confirmation
	serverID      string // server on which the last successful confirmation ran
}

// await waits for a successful confirmation on server, calling confirm unless another caller obtains one first. Only a
// confirmation that started after await was called counts, because an earlier one may not cover the caller's statement.
func (r *replicationWaiter) await(ctx context.Context, server string, confirm func() error) error {
	startedBefore := r.started.Load()
	r.once.Do(func() { r.lock = make(chan struct{}, 1) })
	select {
	case r.lock <- struct{}{}:
		defer func() { <-r.lock }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if r.lastSucceeded > startedBefore && r.serverID == server {
		return nil
	}
	round := r.started.Add(1)
	if err := confirm(); err != nil {
		return err
	}
	r.lastSucceeded = round
	r.serverID = server
	return nil
}
