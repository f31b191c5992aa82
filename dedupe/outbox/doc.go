// Package outbox sends messages if, and only if, an operation takes effect: a reply, or the next piece of work.
//
// Set [dedupe.Config].Sender to the sender of the SQS or Kafka adapter. Then call [Send] in the handler:
//
//	err := outbox.Send(ctx, op, dedupe.OutboxMessage{To: "receipts", Body: receipt})
//
// If the handler succeeds, one write stores the completion and the messages, and then they are sent. If it fails, they
// are dropped.
//
// If the worker dies or the broker is down, a redelivery or a reconciler sends them later, without running the handler
// again. So a message can arrive twice, but always with the same idempotency key. A record with unsent messages does
// not expire.
//
// This package's API is promised: it changes only as docs/upgrading.md allows.
//
// # Without an incoming message
//
// An API or a scheduled job has no redelivery to rely on. It stores its messages with postgres.SendTx or dynamo.SendTx,
// or with [Send] in an HTTP handler. Run a [Relay] to send those that a crash leaves unsent. See docs/outbox.md.
package outbox
