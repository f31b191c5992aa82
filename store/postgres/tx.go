package postgres

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/pgtable"
)

// Tx runs f in a transaction that is committed after the handler has returned, together with the operation's result and
// outgoing messages. If f or the handler fails or panics, or another worker has taken over, it is rolled back.
// Call Tx once, as the handler's last step. f must not end the transaction or keep it.
//
// If these writes are the handler's only effect, set [dedupe.Config].Transactional. Mode [dedupe.Rerun] is then
// exactly once, whatever the timing.
//
// The transaction is READ COMMITTED and takes a connection of the store's pool. Tx waits while all connections but one
// are in such transactions. It adds three round trips to f's own.
//
// If the answer to COMMIT is lost, the store reads the record to learn the outcome. A failed commit counts as the
// handler's error and wraps [dedupe.ErrRejected]. Its cause may be a deferred constraint or a broken connection, so
// look for a *pgconn.PgError in [dedupe.Operation.OnRejected].
//
// Tx returns f's error unchanged. It fails with [dedupe.ErrSetup] in observe-only mode, or unless the ledger's store is
// or embeds a [*Store].
func Tx[R any](ctx context.Context, op *dedupe.Operation, f func(tx pgx.Tx) (R, error)) (R, error) {
	begin := func(ctx context.Context, s *Store) (pgx.Tx, error) {
		return s.pool.BeginTx(ctx, pgx.TxOptions{IsoLevel: pgx.ReadCommitted})
	}
	return join(ctx, op, begin, func(tx pgx.Tx) (R, error) { return f(borrowed{tx}) })
}

// borrowed keeps a handler from committing its writes without the record.
type borrowed struct{ pgx.Tx }

var errBorrowed = errors.New("postgres: do not end the transaction: return nil to commit, or an error to roll back")

func (borrowed) Commit(context.Context) error   { return errBorrowed }
func (borrowed) Rollback(context.Context) error { return errBorrowed }

// join runs f in a new transaction, and hands the transaction to the operation if f succeeds.
func join[T transaction, R any](
	ctx context.Context, op *dedupe.Operation, begin func(context.Context, *Store) (T, error), f func(T) (R, error),
) (result R, err error) {
	s, err := reserve(ctx, op)
	if err != nil {
		return result, err
	}
	tx, err := begin(ctx, s)
	if err != nil {
		<-s.slots
		return result, wrap("begin", pgtable.Explain(ctx, err))
	}
	c, joined := &completion{store: s, tx: tx}, false
	defer func() {
		if !joined {
			c.Discard(ctx)
		}
	}()
	if result, err = f(tx); err == nil {
		err = completeWith(op, c)
		joined = err == nil
	}
	return result, err
}

// reserve finds the operation's store and takes one of its slots.
func reserve(ctx context.Context, op *dedupe.Operation) (*Store, error) {
	// A second transaction is refused before it begins, because it could wait for the locks of the first.
	if err := completeWith(op, nil); err != nil {
		return nil, err
	}
	s, err := storeOf(op.Ledger())
	if err != nil {
		return nil, err
	}
	if cap(s.slots) == 0 {
		return nil, fmt.Errorf("postgres: %w: a transaction needs pool_max_conns of at least 2", dedupe.ErrSetup)
	}
	select {
	case s.slots <- struct{}{}:
		return s, nil
	case <-ctx.Done():
		return nil, wrap("wait for a connection", context.Cause(ctx))
	}
}

func completeWith(op *dedupe.Operation, tx dedupe.Transaction) error {
	return op.CompleteWith(func(_ dedupe.Store, earlier dedupe.Transaction) (dedupe.Transaction, error) {
		if earlier != nil {
			return nil, fmt.Errorf("%w: the operation already has a transaction: put all writes in it", dedupe.ErrSetup)
		}
		return tx, nil
	})
}

func storeOf(l *dedupe.Ledger) (*Store, error) {
	if s, ok := l.Store().(interface{ self() *Store }); ok {
		return s.self(), nil
	}
	return nil, fmt.Errorf("postgres: %w: the store is a %T: use a *postgres.Store", dedupe.ErrSetup, l.Store())
}

// self lets storeOf see through a wrapper that embeds the store.
func (s *Store) self() *Store { return s }
