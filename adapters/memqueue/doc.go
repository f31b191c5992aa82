// Package memqueue provides an in-memory queue for tests and experiments.
//
//	q := memqueue.New(memqueue.Config{})
//	q.Send(memqueue.Message{Body: body, Attributes: map[string]string{"Idempotency-Key": key}})
//	cfg.Source = q.Source() // cfg is a consumer.Config
//
// The queue behaves like an SQS queue without a maxReceiveCount. A received message is redelivered after its visibility
// timeout unless it is acked, and messages in the same group are delivered in order. The queue starts no goroutines, so
// it works in a testing/synctest bubble.
//
// This package's API is promised: it changes only as docs/upgrading.md allows.
package memqueue
