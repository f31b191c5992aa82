// Package producertest tests the transactional outbox: SendTx, which stores a message, and the relay that publishes it.
// The same tests run on DynamoDB and PostgreSQL, and some of them kill real processes. It also follows a job from
// producer.Enqueue through its retries and redrives.
package producertest
