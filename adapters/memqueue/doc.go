// Package memqueue is a queue in memory, for tests and experiments.
//
//	q := memqueue.New(memqueue.Config{})
//	q.Send(memqueue.Message{Body: body, Attributes: map[string]string{"Idempotency-Key": key}})
//	cfg.Source = q.Source() // cfg is a consumer.Config
//
// It acts like an SQS queue without a maxReceiveCount. A received message returns after its visibility timeout unless
// it is acked, and the messages of one group come in order. The queue starts no goroutine, so it works in a
// testing/synctest bubble.
//
// This package's API is promised: it changes only as docs/upgrading.md allows.
package memqueue
