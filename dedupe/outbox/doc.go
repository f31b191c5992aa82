// Package outbox sends messages, such as replies or follow-up jobs, if and only if an operation takes effect.
//
// Set [dedupe.Config].Sender to the sender of the SQS or Kafka adapter. Then call [Send] in the handler:
//
//	err := outbox.Send(ctx, op, dedupe.OutboxMessage{To: "receipts", Body: receipt})
//
// If the handler succeeds, the messages are stored in the same write that marks the operation as completed, and are
// then sent. If the handler fails, they are discarded.
//
// If the worker dies or the broker is down, the messages are sent later, on redelivery or by a reconciler, without
// running the handler again. A message can therefore arrive twice, but always with the same idempotency key. A record
// with unsent messages does not expire.
//
// This package's API is promised: it changes only as docs/upgrading.md allows.
//
// # Without an incoming message
//
// An API or a scheduled job has no redelivery to rely on. It stores its messages with postgres.SendTx or dynamo.SendTx,
// or with [Send] in an HTTP handler. Run a [Relay] to send any that are left unsent after a crash. See docs/outbox.md.
package outbox
