// Package producer enqueues jobs for a worker, on SQS or Kafka. It needs no store.
//
//	sender := sqs.NewSender(sqs.SenderConfig{}) // or kafka.NewSender
//	job := producer.Job[Invoice]{Key: "invoice-17", Body: Invoice{To: "ann@example.com"}}
//	err := producer.Enqueue(ctx, sender, queueURL, job)
//
// To enqueue a job in the same transaction as a database write, or from a handler, use package outbox instead.
//
// This package's API is promised: it changes only as docs/upgrading.md allows.
package producer
