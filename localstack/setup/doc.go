// Command setup creates a worker's SQS queue, its dead-letter queue and its DynamoDB table on an emulator.
//
//	go run ./localstack/setup -endpoint http://127.0.0.1:4566    # on your emulator
//	go run ./localstack/setup -local                             # on a built-in server that runs until Ctrl-C
//
// Without -endpoint, setup finds the emulator the same way the AWS SDK does, for example through AWS_ENDPOINT_URL. It
// makes no calls if a required service has no endpoint or its endpoint points to real AWS. To set up an AWS account,
// see docs/deploying.md.
//
// It is safe to run setup more than once. If an existing resource has different settings, setup lists them, leaves them
// unchanged and exits with status 1. If an interrupted run left the dead-letter queue without its redrive allow policy,
// setup adds it. If the table lacks its index or TTL, setup only prints the command that adds them.
//
// With -local, setup serves SQS and DynamoDB from memory on 127.0.0.1. It writes the environment variables that clients
// need to claimonce.env in the current directory.
//
// With -local -kafka mail,mail.dead, setup also serves Kafka with those topics, and adds KAFKA_BROKERS to the file.
// The broker is franz-go's kfake, which speaks the Kafka protocol and keeps its records in memory.
//
// With -topic, setup also creates an SNS topic, allows it to send to the queue, and subscribes the queue. Without -raw,
// messages arrive in an SNS envelope, and the worker needs sqs.Queue(url, sqs.SNS).
//
// # The queue's settings
//
// The visibility timeout of 60 seconds matches the lease, and the worker extends both. Long polls wait for 20 seconds,
// and messages are retained for 4 days. The maximum message size is 1,016 KiB, which leaves 8 KiB for the dead-letter
// reason.
//
// The maximum receive count is 100, above the default of 50 attempts, because not every receive is an attempt.
// A message is also received:
//   - while another worker holds its key,
//   - about 30 times while its outcome is unknown for 24 hours,
//   - once for each worker that shuts down or crashes while holding it.
//
// A lower count also works, because the worker dead-letters a message itself if its last delivery fails. SQS moves the
// message only if the worker crashes during that delivery, in which case the dead letter has no reason attached.
//
// The dead-letter queue retains messages for the maximum of 14 days, because a standard queue measures a moved
// message's age from when it was originally sent. See "Configuring a dead-letter queue" in the Amazon SQS developer
// guide. The dead-letter queue's redrive allow policy prevents other queues from using it.
package main
