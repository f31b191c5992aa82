package pgtable

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
)

// A switchover may make the old primary read-only without closing its connections, and only new connections discover
// the new primary. A write on an old connection fails, which reveals the switchover, but reads would keep returning
// stale rows for the life of the connection. Every read therefore checks, in the same round trip, whether its server is
// read-only.

// ResetIfReadOnly closes the pool's connections if err indicates that the server is read-only.
func (t *Table) ResetIfReadOnly(err error) {
	const readOnlyTransaction = "25006"
	if SQLState(err) == readOnlyTransaction {
		t.Pool.Reset()
	}
}

var errStaleConnection = errors.New("the server has become read-only")

// Read runs a read-only statement and passes its rows to scan. If an existing connection points to a read-only server,
// Read retries on a new connection. It then accepts the result even from a read-only server, because an operator may
// have connected to a replica on purpose.
func (t *Table) Read(ctx context.Context, statement string, args []any, scan func(pgx.Rows) error) error {
	for {
		resets := t.failover.resetCount()
		var batch pgx.Batch
		batch.Queue(`SELECT current_setting('transaction_read_only')::boolean`).QueryRow(func(row pgx.Row) error {
			var readOnly bool
			if err := row.Scan(&readOnly); err != nil {
				return err
			}
			if !t.failover.acceptsRead(readOnly, resets, t.Pool.Reset) {
				return errStaleConnection // Returning an error stops the batch from calling scan.
			}
			return nil
		})
		batch.Queue(statement, args...).Query(scan)
		if err := t.Pool.SendBatch(ctx, &batch).Close(); !errors.Is(err, errStaleConnection) {
			return err
		}
	}
}

// Reader returns the pool as a [Querier] whose statements go through [Table.Read].
func (t *Table) Reader() Querier { return failoverAwareQuerier{t} }

type failoverAwareQuerier struct{ table *Table }

func (q failoverAwareQuerier) QueryRow(ctx context.Context, statement string, args ...any) pgx.Row {
	return lazyRow(func(dest ...any) error {
		return q.table.Read(ctx, statement, args, func(rows pgx.Rows) error {
			if !rows.Next() {
				return cmp.Or(rows.Err(), pgx.ErrNoRows)
			}
			return rows.Scan(dest...)
		})
	})
}

type lazyRow func(dest ...any) error

func (r lazyRow) Scan(dest ...any) error { return r(dest...) }

// primaryRecheckInterval is how long reads keep using a read-only server before reconnecting, in case the address now
// points to the new primary.
const primaryRecheckInterval = time.Minute

// A failoverDetector decides when the pool must be reset so that reads reach the new primary.
type failoverDetector struct {
	mu          sync.Mutex
	resets      int
	nextResetAt time.Time // zero while the server is writable, so the first read-only response resets the pool
}

func (d *failoverDetector) resetCount() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.resets
}

// acceptsRead reports whether the result of a read can be used. resets is the value that resetCount returned before the
// read. If acceptsRead returns false, the pool has been reset since the read began.
func (d *failoverDetector) acceptsRead(readOnly bool, resets int, reset func()) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case resets != d.resets: // Another read reset the pool in the meantime, so this connection may be stale.
		return !readOnly
	case !readOnly:
		d.nextResetAt = time.Time{}
		return true
	case time.Now().Before(d.nextResetAt):
		return true
	}
	reset()
	d.resets++
	d.nextResetAt = time.Now().Add(primaryRecheckInterval)
	return false
}
