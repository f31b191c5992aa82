// Package queue is the contract between a consumer and a message broker. Applications need only [Message]:
//
//	m := consumer.MessageFromContext(ctx)
//	region, ok, err := m.Attribute("Region")
//
// Only a part of this package's API is promised: see docs/upgrading.md.
// That part is [Message], [Attribute], [Disposition], the default attribute names and the errors. Any release may
// change the contract for writing a source.
//
// # Writing a source
//
// To support another broker, implement [Source], and check it with package adaptertest. A source only moves messages,
// and knows nothing about keys or records. Start from a copy of tests/doctest/examplesource, a whole, tested adapter
// for a made-up broker.
//
// Describe tells the worker what kind of queue it reads. For a broker that hides a received message for a while, as SQS
// does, this is enough:
//
//	return queue.Capabilities{
//		Name:               "the Pigeon queue " + s.cfg.Queue,
//		VisibilityTimeout:  s.cfg.Visibility,
//		CompetingConsumers: true,
//		Check:              s.check,
//		MaxRedeliveryAge:   func(context.Context) (time.Duration, error) { return broker.Retention, nil },
//	}
//
// If your broker stores offsets, as Kafka does, leave out VisibilityTimeout and CompetingConsumers. You must then
// redeliver [Nacked] and [Abandoned] messages yourself, and close [Message].Reassigned in a rebalance.
//
// Receive turns the broker's messages into [Message] values. Keep the original in Receipt, and give the worker a copy
// of the body. If you cannot read a message, set its DecodeErr, and the worker dead-letters it. An error from Receive
// would bring it back forever.
//
// Extend keeps a message hidden while its handler runs, and Settle ends its delivery. Wrap [ErrNotHeld] if another
// worker may have the message by now, and [ErrMisconfigured] if only an operator can help. An error that wraps none of
// this package's errors counts as transient.
//
// # Rules that protect payments
//
// Always set [Message].SentAt. The worker rejects a message that is so old that its record may have expired. Without a
// time it cannot, and a late duplicate runs again.
//
// If your broker deletes old messages, set [Message].EnqueuedAt and Retention, or one may expire between its retries.
//
// To dead-letter a message, copy it with the attributes of package deadletter. Delete the original only when the copy
// is durable, or a crash in between would lose the message.
//
// A copy gets a new time from the broker. So write the original's time into deadletter.AttributeSentAt, and let Receive
// use it if it is earlier than the broker's. Otherwise a redrive after the record has expired would pay again.
//
// # Senders and redrives
//
// If handlers send outbox messages to your broker, also implement store.Sender. To redrive dead letters from the
// console, implement admin.Queue. The example has both.
package queue
