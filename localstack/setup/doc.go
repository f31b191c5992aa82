// Command setup creates a worker's SQS queue, its dead-letter queue and its DynamoDB table on an emulator.
//
//	go run ./localstack/setup -endpoint http://127.0.0.1:4566    # on your emulator
//	go run ./localstack/setup -local                             # on a server of its own, until Ctrl-C
//
// Without -endpoint, it finds the emulator as the AWS SDK does, for example in AWS_ENDPOINT_URL. It makes no call if a
// service has no endpoint, or one of AWS. For an AWS account, see docs/deploying.md.
//
// It is safe to run again. If an existing resource has other settings, setup names them, leaves them unchanged and
// exits with 1. If an interrupted run left the dead-letter queue without its redrive allow policy, setup adds it. If
// the table lacks its index or TTL, setup only prints the command that adds them.
//
// With -local, setup serves SQS and DynamoDB from memory on 127.0.0.1. It writes the variables that clients need to
// claimonce.env in the current folder.
//
// With -local -kafka mail,mail.dead, setup also serves Kafka with those topics, and adds KAFKA_BROKERS to the file.
// The broker is franz-go's kfake. It speaks Kafka's protocol, and keeps its records in memory.
//
// With -topic, setup also creates an SNS topic, allows it to send to the queue, and subscribes the queue. Without -raw,
// messages arrive in an SNS envelope, and the worker needs sqs.Queue(url, sqs.SNS).
//
// # The queue's settings
//
// The visibility timeout of 60 s matches the lease, and the worker extends both. Polls wait 20 s, and messages are kept
// for 4 days. A message may have 1,016 KiB, which leaves 8 KiB for the reason of a dead letter.
//
// The maximum receive count is 100, above the default of 50 attempts, because not every receive is an attempt.
// A message is also received:
//   - while another worker holds its key,
//   - about 30 times while its outcome is unknown for 24 hours,
//   - once for each worker that stops while holding it.
//
// A lower count works too: the worker dead-letters a message itself if its last delivery fails. Only after a crash on
// that delivery does SQS move the message, without a reason.
//
// The dead-letter queue keeps messages for 14 days, the maximum, because a standard queue counts a moved message's age
// from its first sending. See "Configuring a dead-letter queue" in the Amazon SQS developer guide.
// Its redrive allow policy lets no other queue use it.
package main
