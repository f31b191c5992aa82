package consumertest

import (
	"context"
	"errors"
	"net/http/httptrace"

	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/store"
)

var (
	errTxNeedsConfiguredStore = errors.New("the handler's transaction needs the config's Store, " +
		"but this test keeps its " +
		"records in memory; point that Store at a test database, and then set w.UseConfiguredStore = true before w.Run")
	errLostResponse = errors.New("consumertest: the response to the commit was lost")
)

// openStore returns the store to use for one call to Run.
func (w *Worker) openStore(configured store.Store) (store.Store, error) {
	if !w.UseConfiguredStore {
		return w.inMemory, nil
	}
	ctx, cancel := context.WithTimeout(w.t.Context(), messageTimeout)
	defer cancel()
	return w.namespace.WrapStore(ctx, configured)
}

var _ engine.TestStoreProxy = (*crashableWorker)(nil)

// TransactionStore returns the store on which postgres.Tx or dynamo.Tx opens its transaction. The in-memory store does
// not support transactions, so unless UseConfiguredStore is set the test fails, even if the handler ignores the error.
func (w *crashableWorker) TransactionStore() (store.Store, error) {
	if configured, ok := w.Store.(engine.TestStoreProxy); ok {
		return configured.TransactionStore()
	}
	w.handlerBug.Store(&errTxNeedsConfiguredStore)
	return nil, errTxNeedsConfiguredStore
}

// WrapCommit wraps the handler's transaction so that [EveryCrash] can crash before or after the commit, or drop the
// commit's response.
func (w *crashableWorker) WrapCommit(tx engine.CompareAndSwapper) engine.CompareAndSwapper {
	if configured, ok := w.Store.(engine.TestStoreProxy); ok {
		tx = configured.WrapCommit(tx)
	}
	return faultInjectingCommit{w, tx}
}

type faultInjectingCommit struct {
	worker *crashableWorker
	tx     engine.CompareAndSwapper
}

// CompareAndSwap commits the handler's transaction. If a crash is injected before the commit, a deferred call in the
// engine rolls the transaction back, as the database would if the connection were lost.
func (c faultInjectingCommit) CompareAndSwap(
	ctx context.Context, key store.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	c.worker.maybeCrash("before the commit")
	current, err := c.tx.CompareAndSwap(ctx, key, expect, next)
	c.worker.maybeCrash("after the commit")
	if err == nil && c.worker.shouldInject(faultPoint{fault: faultLostResponse, location: "to the commit"}) {
		return store.Record{}, errLostResponse
	}
	return current, err
}

// contextWithoutHTTPTrace hides the HTTP trace from the store. The trace detects provider calls that use the handler's
// context instead of the step's. A lease renewal on DynamoDB is also an HTTP request and would be mistaken for such a
// call.
type contextWithoutHTTPTrace struct {
	context.Context //nolint:containedctx // This type wraps a context.
}

func (c contextWithoutHTTPTrace) Value(key any) any {
	value := c.Context.Value(key)
	if _, ok := value.(*httptrace.ClientTrace); ok {
		return nil
	}
	return value
}
