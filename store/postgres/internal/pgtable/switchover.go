package pgtable

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
)

// A switchover may turn the old primary read-only and leave its connections open. Only a new connection looks for the
// new primary. A write notices the change by its error. A read would succeed, and show the old server's rows for as
// long as the connection lives. So every read asks whether its server is read-only, in the same round trip.

// ResetIfReadOnly closes the pool's connections if err says that the server cannot write.
func (t *Table) ResetIfReadOnly(err error) {
	const readOnlyTransaction = "25006"
	if SQLState(err) == readOnlyTransaction {
		t.Pool.Reset()
	}
}

var errStaleConnection = errors.New("the server has turned read-only")

// Read runs a statement that only reads, and gives its rows to scan. If an old connection leads to a read-only server,
// Read uses a new one. It accepts that connection's server, because an operator may read from a replica on purpose.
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
				return errStaleConnection // The batch then skips scan.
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
	return lazyRow(func(into ...any) error {
		return q.table.Read(ctx, statement, args, func(rows pgx.Rows) error {
			if !rows.Next() {
				return cmp.Or(rows.Err(), pgx.ErrNoRows)
			}
			return rows.Scan(into...)
		})
	})
}

type lazyRow func(into ...any) error

func (r lazyRow) Scan(into ...any) error { return r(into...) }

// primaryRecheckInterval is how long reads stay on a read-only server. Its address may lead to the new primary by then.
const primaryRecheckInterval = time.Minute

// A failoverDetector decides when reads need new connections.
type failoverDetector struct {
	mu          sync.Mutex
	resets      int
	nextResetAt time.Time // zero while the server can write, so that the first read-only response resets the pool
}

func (d *failoverDetector) resetCount() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.resets
}

// acceptsRead reports whether a read may use its server's response. resets is the resetCount from before the read.
// If it returns false, the pool has been reset since the read began.
func (d *failoverDetector) acceptsRead(readOnly bool, resets int, reset func()) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case resets != d.resets: // The connection is from before another read's reset.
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
