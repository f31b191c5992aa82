// Package queue is the runtime of a worker. It receives messages, keeps their order, runs them and stops cleanly.
// It knows nothing about idempotency records.
//
// Applications use package consumer and need only [Message] from here. To support another broker, implement [Source].
//
// # The way of one message
//
//  1. The [Worker] receives from the [Source] while it has room for more messages (receive.go).
//  2. Each message becomes a [Delivery], and the [Processor] makes a [Job] for it (processor.go).
//  3. From now on a heartbeat extends the message's visibility timeout, whether it waits or runs (heartbeat.go).
//  4. The delivery joins a lane: that of its group, or else that of its key (order.go).
//  5. At the head of its lane, the delivery waits for one of [Config].Workers slots. Then its job runs (slot.go).
//  6. The job returns a [Disposal], and the worker settles the message with the source (settle.go).
//
// [Handle] does steps 2 to 6 for one batch that the caller has received.
//
// # Order
//
// A lane runs one delivery at a time, and lanes run in parallel. If the head of a lane is nacked, the deliveries behind
// it are nacked too, and return no earlier than the head. They are also nacked after the head has run for ten seconds,
// so that they don't take up the room that other lanes need (lane.go).
//
// # Failures
//
// No failure ends a running worker. [Worker.Health] reports the current problems.
//
//   - If Receive fails, the worker retries with a back-off.
//   - If a job reports that its store is down, a circuit breaker stops all receiving and starting. Held messages stay
//     hidden, so the outage doesn't push them towards the dead-letter queue (circuit.go).
//   - If the broker takes a message back, the handler's context ends (delivery.go).
//   - A panic in a job or a source costs only that call.
//   - A message that cannot be dead-lettered is nacked. It is never deleted.
//
// # Stopping
//
// When the context of [Worker.Run] ends, the worker stops receiving and nacks the messages that have not started.
// Running handlers get [Config].Drain to finish. Then their contexts end, and they get [Config].Grace to record what
// happened. The worker leaves the remaining handlers behind and closes the source (drain.go).
package queue
