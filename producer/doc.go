// Package producer enqueues jobs for a worker, on SQS or Kafka. It needs no store.
//
//	sender := sqs.NewSender(sqs.SenderConfig{}) // or kafka.NewSender
//	job := producer.Job[Invoice]{Key: "invoice-17", Body: Invoice{To: "ann@example.com"}}
//	err := producer.Enqueue(ctx, sender, queueURL, job)
//
// To enqueue a job in the same transaction as a database write, use package outbox instead. To continue the caller's
// trace in the worker, wrap the sender with telemetry's InstrumentSender. In a test, use a consumertest.Sender.
//
// # Enqueue from a handler
//
// A handler can call Enqueue in a job or after a step, for any number of jobs. It must build the same keys and bodies
// on every attempt, and return Enqueue's error. The jobs run even if the handler fails later, so use outbox.Send for
// a message that must be sent only if the handler succeeds. See docs/jobs.md#fan-out.
//
// Never call Enqueue inside a step, which includes the function of a consumer.Call. Once a lookup has found the step's
// payment, the step is not run again, so jobs that it had yet to enqueue would be lost.
//
// This package's API is promised: it changes only as docs/upgrading.md allows.
package producer
