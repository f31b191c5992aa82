// Package sqs lets a consumer read an Amazon SQS queue, standard or FIFO. Its [Sender] publishes jobs and outbox
// messages.
//
//	cfg.Source = sqs.Queue(queueURL)          // cfg is a consumer.Config
//	cfg.Source = sqs.Queue(queueURL, sqs.SNS) // if the messages come through an SNS topic
//
// [Queue] loads its credentials and region from the AWS SDK's default configuration. To pass your own client, use
// [New].
//
// The source uses long polling, batches its deletes, and extends a message's visibility timeout while its handler runs.
// SQS hides a message for at most 12 hours. A handler that takes longer keeps running, and the redelivered message
// waits for it to finish.
//
// This package's API is promised: it changes only as docs/upgrading.md allows.
//
// # FIFO queues
//
// If the queue's name ends with .fifo, messages with the same MessageGroupId are processed one at a time, in order. A
// message that is waiting for a retry blocks its group. The dead-letter queue must also be a FIFO queue.
//
// Use a unique MessageDeduplicationId for every send. If you set it to the idempotency key, SQS silently drops a
// message that you deliberately resend within five minutes. claimonce does not rely on SQS deduplication.
//
// # Dead letters
//
// When a message cannot be processed, the source copies it to the dead-letter queue specified in the redrive policy and
// then deletes the original. The copy carries attributes that explain the failure; see package [deadletter].
//
// Use the claimonce redrive command to send dead letters back, because it preserves their age. If SQS itself
// dead-lettered a message, AWS's built-in redrive makes the message look new, so it could run again after its record
// has expired. Setting the Operation-Created-At attribute prevents this. If you use StartMessageMoveTask, specify the
// destination queue, because SQS knows where a message came from only if SQS moved it.
//
// Set the queue's MaximumMessageSize 8 KiB below the dead-letter queue's, to leave room for the added attributes. A
// copy that is too large is split into as many as 16 messages, which have the Claimonce-Stub attribute and are never
// processed. Concatenate their bodies in order to recover the original message as JSON.
package sqs
