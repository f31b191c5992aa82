// Package dynamoaudit keeps an audit trail in its own DynamoDB table. One query returns the history of an operation.
//
//	report, err := dynamoaudit.Setup(ctx, client, "claimonce-audit") // once
//	table, err := dynamoaudit.Open(ctx, "claimonce-audit", dynamoaudit.Config{Retention: dynamoaudit.KeepForever})
//	trail, err := audit.New(table, audit.Config{Logger: logger})
//	…
//	entries, err := audit.History(ctx, table, key)
//
// The table's partition key is "operation", its sort key is "entry_at", and its TTL attribute is "expires_at".
//
// Grant these permissions:
//   - A worker needs dynamodb:BatchWriteItem. It should also have dynamodb:DescribeTable, which [Open] calls.
//   - A reader needs dynamodb:Query.
//   - [Table.Check] needs DescribeTable and DescribeTimeToLive.
//   - [Setup] needs those two, plus CreateTable and UpdateTimeToLive.
//
// This package's API is not promised: any release may change it.
package dynamoaudit
