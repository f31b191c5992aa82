// Package store defines the interface between claimonce and a database, and the [Record] that is stored for each [Key].
// Most applications don't import it directly. Instead, they pass a store from package dynamo, postgres or memstore to a
// consumer or a client:
//
//	client, err := dedupe.NewClient(dynamo.Table("claimonce"), dedupe.Config{})
//
// To support another database, implement [Store] and test it with package storetest. A store provides Load and
// CompareAndSwap for each key, and the client decides what to write. Operator tools and reconcilers also require
// [Capabilities].List.
//
// Only a part of this package's API is promised: see docs/upgrading.md.
// The stable API consists of [Key], [Result], [OutboxMessage], [OutboxBatch], [State] and the errors. [Record] and the
// interface for writing a store may change in any release.
package store
