// Package store is the contract between claimonce and a database, and the [Record] that it keeps for each [Key]. Most
// applications don't import it. They pass a store from package dynamo, postgres or memstore to a consumer or a client:
//
//	client, err := dedupe.NewClient(dynamo.Table("claimonce"), dedupe.Config{})
//
// To support another database, implement [Store] and check it with package storetest. A store offers Load and
// CompareAndSwap for each key, and the client decides what to write. Operators and reconcilers also need the List of
// its [Capabilities].
//
// Only a part of this package's API is promised: see docs/upgrading.md.
// That part is [Key], [Result], [OutboxMessage], [OutboxBatch], [State] and the errors. Any release may change [Record]
// and the contract for writing a store.
package store
