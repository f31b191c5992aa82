// Package memstore is an in-memory [store.Store] for tests and experiments. Records are lost when the process exits.
//
//	client, err := dedupe.NewClient(memstore.New(), dedupe.Config{})
//
// It is also the reference implementation: read it first if you write a store of your own.
//
// This package's API is promised: it changes only as docs/upgrading.md allows.
package memstore
