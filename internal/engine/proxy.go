package engine

import "github.com/claimonce/claimonce/store"

// A TestStoreProxy is a wrapper that a test kit, such as consumertest, puts around the user's store. It must see every
// write, to simulate a crash there or to keep one test's keys apart from another's.
//
// A handler can commit its own writes and the completed record in one transaction (postgres.Tx, dynamo.Tx). That needs
// the real store, and the commit would bypass the wrapper. So the engine unwraps the store to begin the transaction,
// and lets the kit wrap the commit.
type TestStoreProxy interface {
	// TransactionStore returns the user's store, or an error if the test must not touch it.
	TransactionStore() (store.Store, error)
	// WrapCommit puts the proxy in front of a transaction on that store.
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
