// Package outbox sends messages if, and only if, an operation takes effect: a reply, or the next piece of work.
//
// Set [dedupe.Config].Sender, which is Dedupe.Sender in a consumer's or the HTTP middleware's settings.
// Then call [Send] in the handler:
//
//	cfg := dedupe.Config{Sender: sender}
//
//	err := outbox.Send(ctx, op, dedupe.OutboxMessage{To: "receipts", Body: receipt})
//
// The SQS and Kafka adapters each have a [store.Sender].
//
// This package's API is promised: it changes only as docs/upgrading.md allows.
//
// # Life of a message
//
//  1. Send checks the message and gives it an id. Nothing leaves the process yet.
//  2. If the handler succeeds, one write stores the completion and the messages. If it fails, they are dropped.
//  3. The client passes the messages to the Sender, and then marks them as sent.
//     This happens before the incoming message is acked.
//
// If the worker dies or the Sender fails in step 3, the next duplicate or a reconciler repeats that step. The handler
// does not run again. A message can therefore arrive twice, but always with the same id and idempotency key.
// A retry records which messages were accepted, so a broken destination does not flood the others with copies.
// A record with unsent messages does not expire.
//
// If the client has a ResultStorage from package results, the stored bodies are compressed and sealed like results.
//
// # Without an incoming message
//
// A job or an API has no redelivery to rely on. It stores its messages with postgres.SendTx or dynamo.SendTx, or with
// [Send] in an HTTP handler. A [Relay] then sends any messages that a crash has left unsent: see docs/outbox.md.
package outbox
