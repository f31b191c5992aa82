// Package awstest provides in-process emulators of SQS and DynamoDB. Use it to test workers, or in programs that must
// run without any external services.
//
//	server := awstest.New()
//	cfg := aws.Config{
//		Region:       "us-east-1",
//		Credentials:  credentials.NewStaticCredentialsProvider("test", "test", ""),
//		HTTPClient:   server.Client(),                     // no socket: calls run in the caller's goroutine
//		BaseEndpoint: aws.String("http://aws.invalid"),    // any host
//	}
//	queue, table := sqs.NewFromConfig(cfg), dynamodb.NewFromConfig(cfg)
//
// Inside a testing/synctest bubble, the in-memory client runs the whole stack on fake time: a one-hour visibility
// timeout elapses instantly. Create the server inside the bubble too, because a bubble has its own clock and its
// goroutines cannot be woken from outside. To serve other processes, use [Server.Listen].
//
// This package's API is not promised: any release may change it.
//
// # Faults
//
// [Server.Inject] injects faults. A call can fail before or after it is applied, lose its request or response, be slow,
// be throttled, or fail for part of a batch. Hooks pause a call at a chosen moment. For deduplication, the most
// important fault is a lost response to a write that was applied.
//
// # Inspecting state
//
// [Server.Messages] and [Server.Items] show the contents of a queue or table without receiving or reading them.
// [Server.Calls] and [Server.CallCount] show the requests. [Server.Usage] shows what DynamoDB would have billed.
//
// # Supported features
//
// The server speaks the JSON protocols of the current SDKs.
//
// The SQS emulator supports standard and FIFO queues, both deduplication scopes, attempt ids, delays, dead-letter
// queues and move tasks. It enforces all rules for attributes, sizes and batches.
//
// The DynamoDB emulator supports:
//   - condition, update, key-condition, filter and projection expressions
//   - global secondary indexes, batch writes and parallel scans
//   - transactions with tokens and cancellation reasons
//   - exact 38-digit numbers, TTL calls and billed capacity
//
// # Limits
//
// SQS stores access and redrive-allow policies but does not enforce them, and it ignores tags. Counts are exact, and
// standard queues deliver in arrival order. Purges and moves take effect immediately, so a move cannot be listed or
// canceled.
//
// The DynamoDB emulator does not support local secondary indexes, streams, backups, PartiQL, BatchGetItem or
// TransactGetItems. UpdateTable can only add an index, which is ready immediately. Expired items remain until a test
// calls [Server.DeleteExpired]; on AWS they can remain for days.
//
// A Server emulates one account in one region, in memory. It does not verify signatures or simulate load: there are no
// partitions, and only injected faults limit throughput.
//
// tests/verifyaws checks this server against the AWS behavior that claimonce relies on. Tests with the integration
// build tag compare it with other emulators on random call sequences. Where they disagree, this server follows the
// tests that other projects have validated on AWS or, failing that, the documentation. tests/verifyaws/README.md cites
// those tests.
package awstest
