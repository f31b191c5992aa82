// Package worker is the runtime of a consumer. It receives messages, keeps their order, runs them and stops cleanly.
// It knows nothing about idempotency records.
//
// # Life of a message
//
//  1. The [Worker] receives from the [queue.Source] while it has room (receive.go).
//  2. Each message becomes a [Delivery], and the [Processor] makes a [Job] for it (processor.go).
//  3. The delivery joins a lane, a waiting line for its group or, without a group, for its key (order.go).
//  4. At the head of its lane, it waits for one of [Config].Workers slots (schedule.go).
//  5. A goroutine of the pool runs the job, which returns a [queue.Disposal] (schedule.go).
//  6. The same goroutine frees the slot and settles the message with the source (settle.go).
//
// [Handle] does steps 2 to 6 for one batch that the caller has received.
//
// One timer watches all held messages and has their visibility timeouts extended (monitor.go, monitor.go).
// One mutex guards all scheduling. Callers of a method named ...Locked must hold it.
//
// # Flow control
//
// Package flow decides how many messages the worker holds, which one starts next, and which go back. The worker tells
// it of each event, and does what it says (schedule.go). Package away says how long a message then stays away.
//
// A job reports that the provider or the store has refused its message (refusal.go). The worker holds that message,
// so it uses up no receives, and its class slows down. If the store fails a ping too, nothing is received or started
// until it answers (outage.go, outage.go).
//
// # Order
//
// A lane runs one delivery at a time, and lanes run in parallel. If the head of a lane is nacked, the deliveries behind
// it are nacked too, and return no earlier than the head. If they take up room that other lanes need, they are also
// nacked after the head has run for ten seconds (lane.go).
// A waiting delivery whose visibility timeout has ended is abandoned instead, and a redelivery takes its place.
//
// # Failures
//
// No failure ends a running worker. [Worker.Health] reports the current problems.
//
//   - If Receive fails, the worker retries with a back-off.
//   - If the broker takes a message back, the handler's context ends (delivery.go).
//   - A handler that ignores its ended context is left behind. Other messages get its slot and its room (schedule.go).
//   - A panic in a job or a source costs only that call.
//   - A message that cannot be dead-lettered is nacked. It is never deleted.
//
// # Stopping
//
// When the context of [Worker.Run] ends, the worker stops receiving and nacks the messages that have not started.
// Running handlers get [Config].Drain to finish. Then their contexts end, and they get [Config].Grace to record what
// happened. The worker leaves the remaining handlers behind and closes the source (drain.go).
// Their jobs go on, so a handler keeps its operation's lease until it returns or the process ends.
package worker
