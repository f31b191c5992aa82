// Package sqsd is an in-process SQS emulator. It supports standard and FIFO queues, long polling, visibility timeouts,
// delays, dead-letter queues, message move tasks and batches, and it enforces SQS's limits.
//
// The server has no background goroutines. Instead, each call checks the clock to determine what has expired. A long
// poll waits on a channel that is closed when its queue changes, and on a timer that fires when the next message
// becomes visible. The poll creates both itself, so testing/synctest considers it durably blocked even if the queue was
// created outside the bubble.
//
// Where AWS leaves behavior unspecified, sqsd chooses the outcome that is harder for a client to handle. For example, a
// standard queue accepts a delete with a stale receipt handle but keeps the message. AWS's propagation delays and
// quotas are not emulated: message counts are exact, purges and move tasks finish immediately, and a deleted queue's
// name can be reused right away.
package sqsd
