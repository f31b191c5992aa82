// Package postgres keeps records in PostgreSQL, and commits them together with your own writes.
//
//	store := postgres.Database(url)  // or postgres.New(pool)
//	go store.RunSweeper(ctx, logger) // deletes expired records
//
// Create and upgrade the table claimonce_records with [Migrate], with "claimonce table create", or with [Migrations] in
// your own tool. The connection's search_path chooses its schema at the first call.
//
// This package's API is promised: it changes only as docs/upgrading.md allows.
//
// # Transactions
//
// In a handler, [Tx] and [SQLTx] commit your writes, the result and the outbox messages at once. Outside a handler,
// [SendTx] and [SendSQLTx] add messages to a transaction of your own.
//
// # Costs and limits
//
// A claim, a duplicate, a renewal and a completion cost one statement each. A lost race or an expired key costs a
// second one. Each call of the store has a timeout of 10 s.
//
// # Failover
//
// After a failover to an asynchronous replica, the last records may be gone, and side effects outside the database can
// then be repeated. If the server has a synchronous standby, the store waits for it, which costs each call an empty
// commit. See https://www.postgresql.org/docs/current/warm-standby.html#SYNCHRONOUS-REPLICATION
package postgres
