// Package sqs lets a consumer read an Amazon SQS queue, standard or FIFO. Its [Sender] publishes outbox messages.
//
//	cfg.Source = sqs.Queue(queueURL)          // cfg is a consumer.Config
//	cfg.Source = sqs.Queue(queueURL, sqs.SNS) // if the messages come through an SNS topic
//
// [Queue] takes its credentials and region from the AWS SDK's usual environment. To pass your own client, use [New].
//
// The source uses long polling, batches its deletes, and extends a message's visibility timeout while its handler runs.
// SQS hides a message for at most 12 hours. A slower handler goes on, and the redelivered message waits for it.
//
// This package's API is promised: it changes only as docs/upgrading.md allows.
//
// # FIFO queues
//
// If the queue's name ends with .fifo, the messages of each MessageGroupId run one at a time and in order. A message
// that waits for a retry holds up its group. The dead-letter queue must be FIFO too.
//
// Give every send its own MessageDeduplicationId. If you use the idempotency key, SQS silently drops a deliberate
// resend within five minutes. claimonce does not rely on the queue's deduplication.
//
// # Dead letters
//
// The source copies a message that cannot run to the queue that the redrive policy names, and then deletes it. The copy
// has the attributes of package [deadletter], which say why.
//
// Send dead letters back with claimonce redrive, which keeps their age. AWS's own redrive makes a message look new if
// SQS itself had moved it, so it could run again after its record has expired. The attribute Operation-Created-At
// prevents that. With StartMessageMoveTask, name the destination, because SQS knows the origin only of the messages
// that it moved.
//
// Set the queue's MaximumMessageSize 8 KiB below the dead-letter queue's, so that the reason fits beside any body. A
// copy that does not fit is sent in up to 16 pieces with the attribute Claimonce-Stub, which never run. Join their
// bodies in order to get the whole message as JSON.
package sqs
