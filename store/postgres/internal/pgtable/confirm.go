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

// This file waits until the synchronous standby has what a statement wrote or read. Otherwise a worker could pay on the
// strength of a claim that only the primary has. A failover would lose that claim, and another worker would pay again.

// These are columns for a SELECT. They give the argument of [Table.AwaitReplication]: "" if the server has no
// synchronous standby, and otherwise its start time, which tells it from its successor after a failover.
const (
	ServerIDExpr = `CASE WHEN ` + noStandbyExpr + ` THEN '' ELSE ` + startTimeExpr + ` END`

	// ServerIDNoWaitExpr also lets the transaction commit without waiting for the standby,
	// because AwaitReplication will wait.
	// Never use it in the application's transaction, whose other readers rely on the wait.
	ServerIDNoWaitExpr = `CASE WHEN ` + noStandbyExpr + ` THEN ''
		WHEN set_config('synchronous_commit', 'local', true) = 'local' THEN ` + startTimeExpr + ` END`

	noStandbyExpr = `current_setting('synchronous_standby_names') = '' OR pg_is_in_recovery()`
	startTimeExpr = `extract(epoch FROM pg_postmaster_start_time())::text`
)

// A commit waits for the standby only if its transaction has an id and has written to the log: see
// RecordTransactionCommit in PostgreSQL's xact.c. An empty message does both, and needs no table and no privilege.
const emptyCommitSQL = `SELECT ` + startTimeExpr + `, pg_logical_emit_message(true, 'claimonce', ''::text),
	set_config('synchronous_commit', 'on', true), set_config('client_min_messages', 'warning', true)`

// AwaitReplication returns nil once the synchronous standby has every commit that an earlier statement on
// server made or saw.
//
// A commit becomes visible without the standby if its wait is canceled or the server restarts. Readers cannot tell.
// So AwaitReplication makes a commit of its own.
// The standby receives the log in order, so this commit proves all earlier ones.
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
	responded, err := commitEmptyTx(ctx, conn.Conn().PgConn())
	if err == nil && responded != server {
		t.Pool.Reset() // Some connections may still lead to the old primary.
		return errors.New("the primary has changed or restarted")
	}
	return err
}

// commitEmptyTx reads the server's messages itself. After a canceled wait, the server sends a warning and then reports
// success: see SyncRepWaitForLSN in syncrep.c. pgx shows warnings only to a callback of the pool's owner.
func commitEmptyTx(ctx context.Context, conn *pgconn.PgConn) (server string, err error) {
	rest := conn.Exec(ctx, emptyCommitSQL)
	for ended := !conn.IsBusy(); !ended; {
		message, readErr := conn.Frontend().Receive()
		switch m := message.(type) {
		case *pgproto3.DataRow:
			server = string(m.Values[0])
		case *pgproto3.NoticeResponse:
			if m.SeverityUnlocalized == "WARNING" {
				err = errors.New(m.Message)
			}
		case *pgproto3.CommandComplete: // The server sends it after the commit.
			ended = true
		case *pgproto3.ErrorResponse:
			err = pgconn.ErrorResponseToPgError(m)
			ended = true
		case nil:
			err = readErr
			ended = true
		}
	}
	closeErr := rest.Close() // If ctx has ended, this cancels the wait on the server.
	return server, cmp.Or(err, closeErr)
}

// replicationWaiter runs one confirmation at a time, and lets the waiting callers share its success. If each caller
// waited for the standby on its own connection, none would be left to write an outcome or to release a claim.
type replicationWaiter struct {
	started atomic.Uint64 // counts the confirmations

	once sync.Once
	lock chan struct{} // a lock for the fields below it

	lastSucceeded uint64 // the number of the last confirmation that succeeded
	serverID      string // where it succeeded
}

// await returns nil once a confirmation on server has succeeded that started after await was called. An earlier
// confirmation proves nothing about the caller's statement.
// If there is no such confirmation yet, await runs confirm as the next one.
func (r *replicationWaiter) await(ctx context.Context, server string, confirm func() error) error {
	tooEarly := r.started.Load()
	r.once.Do(func() { r.lock = make(chan struct{}, 1) })
	select {
	case r.lock <- struct{}{}:
		defer func() { <-r.lock }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if r.lastSucceeded > tooEarly && r.serverID == server {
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
