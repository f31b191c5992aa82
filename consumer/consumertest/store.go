package consumertest

import (
	"context"
	"errors"
	"net/http/httptrace"

	"github.com/claimonce/claimonce/internal/idempotency/engine"
	"github.com/claimonce/claimonce/store"
)

var (
	errStoreNotKept = errors.New("the handler's transaction needs the config's Store, but this test keeps its " +
		"records in memory; point that Store at a test database, and then set w.UseConfiguredStore = true before w.Run")
	errLostResponse = errors.New("consumertest: the response to the commit is lost")
)

// openStore chooses the store of one Run.
func (w *Worker) openStore(configured store.Store) (store.Store, error) {
	if !w.UseConfiguredStore {
		return w.inMemory, nil
	}
	ctx, cancel := context.WithTimeout(w.t.Context(), messageTimeout)
	defer cancel()
	return w.namespace.WrapStore(ctx, configured)
}

var _ engine.TestStoreProxy = (*crashableWorker)(nil)

// TransactionStore fails the test unless it keeps its store, even if the handler drops the error.
func (w *crashableWorker) TransactionStore() (store.Store, error) {
	if kept, ok := w.Store.(engine.TestStoreProxy); ok {
		return kept.TransactionStore()
	}
	w.handlerBug.Store(&errStoreNotKept)
	return nil, errStoreNotKept
}

// WrapCommit adds the points around a commit.
func (w *crashableWorker) WrapCommit(tx engine.CompareAndSwapper) engine.CompareAndSwapper {
	if kept, ok := w.Store.(engine.TestStoreProxy); ok {
		tx = kept.WrapCommit(tx)
	}
	return faultInjectingCommit{w, tx}
}

type faultInjectingCommit struct {
	process *crashableWorker
	tx      engine.CompareAndSwapper
}

// CompareAndSwap commits the handler's transaction. After a crash before the commit, a deferred call of the engine
// rolls the transaction back, as the database would when the connection breaks.
func (c faultInjectingCommit) CompareAndSwap(
	ctx context.Context, key store.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	c.process.maybeCrash("before the commit")
	current, err := c.tx.CompareAndSwap(ctx, key, expect, next)
	c.process.maybeCrash("after the commit")
	if err == nil && c.process.shouldInject(faultPoint{fault: faultLostResponse, location: "to the commit"}) {
		return store.Record{}, errLostResponse
	}
	return current, err
}

// contextWithoutHTTPTrace hides the HTTP trace from the store. Otherwise a renewal on DynamoDB would count as a request
// that a step has made with the handler's context.
type contextWithoutHTTPTrace struct {
	context.Context //nolint:containedctx // It is a context.
}

func (c contextWithoutHTTPTrace) Value(key any) any {
	value := c.Context.Value(key)
	if _, ok := value.(*httptrace.ClientTrace); ok {
		return nil
	}
	return value
}
