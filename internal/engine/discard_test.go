package engine_test

import (
	"cmp"
	"context"
	"io"
	"runtime"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
)

// openTx is a transaction that notes its calls.
type openTx struct {
	store store.Store
	err   error
	calls string
}

func (tx *openTx) join(store store.Store, _ store.Transaction) (store.Transaction, error) {
	tx.store = store
	return tx, nil
}

func (tx *openTx) Swap(ctx context.Context, k dedupe.Key, e store.Expect, next store.Record) (store.Record, error) {
	if tx.calls += "swap "; tx.err != nil {
		return store.Record{}, tx.err
	}
	return tx.store.Swap(ctx, k, e, next)
}

func (tx *openTx) Discard(context.Context) { tx.calls += "discard" }

func TestUSR25_EveryEndOfARunDiscardsTheTransactionOnce(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		then                func()
		handlerErr, swapErr error
		want                string
	}{
		"success":   {want: "swap discard"},
		"rejected":  {swapErr: store.ErrRejected, want: "swap discard"},
		"error":     {handlerErr: io.EOF, want: "discard"},
		"permanent": {handlerErr: dedupe.Permanent(io.EOF), want: "discard"},
		"panic":     {then: func() { panic("bug") }, want: "discard"},
		"Goexit":    {then: runtime.Goexit, want: "discard"},
	} {
		inBooks(t, func(t *testing.T, _ *books, l *dedupe.Ledger) {
			tx, op := &openTx{err: c.swapErr}, claim(t, l, bodyA).Operation
			ledgertest.Run(t.Context(), op, func(context.Context, *dedupe.Operation) (dedupe.Result, error) {
				err := op.CompleteWith(tx.join)
				if c.then != nil {
					c.then()
				}
				return dedupe.Result{}, cmp.Or(err, c.handlerErr)
			})
			time.Sleep(time.Hour)
			if tx.calls != c.want {
				t.Errorf("%s: got the calls %q, want %q", name, tx.calls, c.want)
			}
			if op.CompleteWith(tx.join) == nil {
				t.Errorf("%s: a transaction joined after the run, so nobody would end it", name)
			}
		})
	}
}
