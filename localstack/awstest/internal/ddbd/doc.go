// Package ddbd emulates DynamoDB's state, validation rules and error messages in memory, without the HTTP layer. It
// follows the API reference (https://docs.aws.amazon.com/amazondynamodb/latest/APIReference/Welcome.html) closely
// enough that a client cannot tell the difference in the features that claimonce uses: conditional writes and the data
// returned when they fail, transactions, exact numbers, item sizes and billing.
//
// It deliberately differs from DynamoDB in a few ways. Tables and indexes become active immediately. Reads are strongly
// consistent unless a lag is set with [Server.SetReadLag]. Expired items remain until a test calls
// [Server.DeleteExpired], because on AWS deletion can take days and must not be relied on. Local secondary indexes,
// streams, backups and the legacy parameters that predate expressions are rejected as unsupported.
//
// The only source of time is [time.Now], so the emulator follows the fake clock of a testing/synctest bubble.
package ddbd
