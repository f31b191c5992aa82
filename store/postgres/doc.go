// Package postgres stores idempotency records in PostgreSQL and can commit them together with your own writes.
//
//	store := postgres.Database(url)  // or postgres.New(pool)
//	go store.RunSweeper(ctx, logger) // deletes expired records
//
// Create and upgrade the claimonce_records table with [Migrate] or "claimonce table create", or pass [Migrations] to
// your own migration tool. On first use, the store resolves the table's schema from the connection's search_path.
//
// This package's API is promised: it changes only as docs/upgrading.md allows.
//
// # Transactions
//
// In a handler, [Tx] and [SQLTx] commit your writes, the result and the outbox messages atomically. Outside a handler,
// [SendTx] and [SendSQLTx] add messages to a transaction of your own.
//
// # Costs and limits
//
// A claim, a duplicate, a renewal and a completion cost one statement each. Losing a race or reusing an expired key
// costs a second statement. Each store call has a timeout of 10 s.
//
// # Failover
//
// A failover to an asynchronous replica can lose the most recent records, so side effects outside the database may be
// repeated. If the server has a synchronous standby, the store waits for replication, at the cost of one empty commit
// per call. See https://www.postgresql.org/docs/current/warm-standby.html#SYNCHRONOUS-REPLICATION
package postgres
