// Package sqsd is an in-process SQS. It has standard and FIFO queues, long polls, visibility timeouts, delays,
// dead-letter queues, move tasks, batches and limits.
//
// It runs no goroutine: each call works out from the clock what has expired. A long poll waits on a channel that any
// change to its queue closes, and on a timer for the next message to become visible. The poll creates both itself, so
// testing/synctest counts it as blocked wherever the queue was created.
//
// Where AWS leaves an outcome open, sqsd picks the harder case for a client. For example, a standard queue accepts a
// delete with an old receipt handle but keeps the message. AWS's delays and quotas are not copied: counts are exact,
// purges and move tasks finish at once, and a deleted queue's name is free at once.
package sqsd
