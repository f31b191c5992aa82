package engine

import "github.com/claimonce/claimonce/store"

// A TestStoreProxy is a wrapper that a test kit, such as consumertest, puts around the user's store. It must see every
// write so that it can simulate crashes and isolate each test's keys.
//
// A handler can commit its own writes and the completed record in one transaction (postgres.Tx, dynamo.Tx). This
// requires the real store, so the commit would bypass the wrapper. The engine therefore unwraps the store to begin the
// transaction and lets the test kit wrap the commit.
type TestStoreProxy interface {
	// TransactionStore returns the user's store, or an error if the test must not touch it.
	TransactionStore() (store.Store, error)
	// WrapCommit wraps a transaction on the user's store so that its commit goes through the proxy.
	WrapCommit(tx CompareAndSwapper) CompareAndSwapper
}

// TransactionStore returns the store on which a handler begins its transaction.
func (eng *Engine) TransactionStore() (store.Store, error) {
	if proxy, ok := eng.store.(TestStoreProxy); ok {
		return proxy.TransactionStore()
	}
	return eng.store, nil
}

func (eng *Engine) txCommitter(tx store.Transaction) CompareAndSwapper {
	if proxy, ok := eng.store.(TestStoreProxy); ok {
		return proxy.WrapCommit(tx)
	}
	return tx
}
