// Package sqs is a [queue.Source] on an SQS queue, standard or FIFO. A [Sender] publishes outbox messages.
//
//	source := sqs.Queue(queueURL) // the SDK's usual environment
//	source := sqs.Queue(queueURL, sqs.SNS)
//	source, err := sqs.New(client, queueURL, sqs.Config{})
//
// This package's API is promised: it changes only as docs/upgrading.md allows.
//
// # Calls
//
// The source receives up to ten messages per long poll of 20 seconds, so an idle queue costs three calls a minute. It
// batches deletes and visibility changes. A batch leaves at once if no other is running. Otherwise it leaves when it
// has ten entries, when the other returns, or after 200 ms. Only a batch's failed entries are retried.
// On a standard queue, a worker's acks wait up to a second for a full batch, unless the worker is stopping.
//
// While the queue responds promptly with full batches, the source runs up to 32 polls at a time. Together they
// ask for no more than the worker's capacity. The extra polls wait only a second, so they end with the backlog.
// Messages that no Receive collects go back after a second, or a twentieth of the visibility timeout if that is less.
// A poll that follows an empty one asks for a single message, so that one process does not take a burst of long jobs.
//
// The SDK does not retry a poll of a standard queue, because the messages of a lost response would stay hidden. Receive
// counts can still jump, so attempts are never counted by them. If too many messages are in flight, a standard queue
// may return OverLimit and a FIFO queue returns nothing. The consumer then polls again later.
//
// With GODEBUG=fips140=only, Go forbids MD5. The source and the sender then turn off the SDK's MD5 check of messages.
//
// # FIFO queues
//
// If the queue's name ends with .fifo, MessageGroupId becomes [queue.Message].Group. A group's next message starts
// after SQS has confirmed the previous delete. A delayed message holds up its group in the queue, not in memory. The
// messages behind it go back too, and never return before it. On a standard queue Group stays empty.
//
// AWS limits a FIFO queue to 300 calls a second for each action. Turn on high throughput if you need more.
// The Terraform module always does.
//
// Give every send its own MessageDeduplicationId. If you use the operation's key, SQS silently drops a deliberate
// resend within five minutes. claimonce never relies on the queue's deduplication: the key's record in the store
// catches a duplicate in any group, also after those five minutes.
//
// Each poll has a ReceiveRequestAttemptId, so the SDK can retry it and get the same messages. The dead-letter queue
// must be FIFO too. A dead letter keeps its group and gets a fresh deduplication id. SQS resets the time of messages
// that it moves itself, so the longest redelivery is the sum of both retentions. By default, keys are remembered for 29
// days.
//
// A FIFO queue rejects a delete with an expired handle.
// The outcome is recorded by then, so the redelivery is replayed from the record.
//
// # Visibility
//
// The source reads the queue's visibility timeout once, unless you set [Config].VisibilityTimeout.
// SQS hides a message for at most twelve hours after its receipt. A slower handler goes on, with a warning.
// The message comes back, waits for the lease, and is finally replayed from the record.
//
// Once the visibility timeout has ended, extending, nacking or dead-lettering the message gives [queue.ErrNotHeld].
// The source goes by its own clock, because a standard queue obeys an old receipt handle even after a redelivery.
// On a standard queue, a running handler goes on while its lease lasts.
// If extensions have failed, or the message came from [Source.Adopt], the source cannot know, and makes the call.
// That can cause an early redelivery or a second dead letter. The record deduplicates both.
//
// # Envelopes
//
// Without raw message delivery, SNS wraps body and attributes in a JSON envelope.
// Pass [SNS] to [Queue] to remove it. If you forget, the message has no key and is rejected with a hint.
// [EventBridge] and [S3] open the events of those services. A dead letter always keeps the envelope.
// [Envelope] says which raw messages such a queue accepts.
//
// # Stopping
//
// SQS may hand messages to a poll whose caller is gone. So a poll goes on when Receive is canceled, and its messages
// are requeued at once. [Source.Close] waits for that poll, so an idle worker needs up to 20 seconds to stop.
// For quicker stops, lower [Config].WaitTime. Messages of a killed process return after the visibility timeout.
//
// # Dead letters
//
// The source copies body, attributes, reason and identity (the name of the key's record) to the dead-letter queue, and
// then deletes the message.
// It uses the queue from the redrive policy, unless you set [Config].DeadLetterURL.
// Package [deadletter] lists the attributes that the copy gets. It has Claimonce-History only if the operation has a
// record and there is room. If the attributes don't fit, Claimonce-Dead-Letter holds them as one JSON object.
// Producers must not use the prefix Claimonce-, in any case.
//
// The copy carries the time of its first sending, so it keeps its age after a redrive. A message that SQS moved itself
// does not. If SQS also moves it back, it looks new and could run after its record has expired. To prevent that, have
// producers send Operation-Created-At, or use claimonce redrive, which sets [Config].SourceQueueRetention.
//
// If a message has ten attributes, one is packed into Claimonce-Dead-Letter.
// The source restores it when any tool moves the message back unchanged.
// An unreadable Claimonce- attribute stays as it is, and the message is rejected until you correct it.
//
// Name the destination when you redrive with StartMessageMoveTask. SQS knows the origin only of messages that it moved.
//
// # Stubs
//
// Set the queue's MaximumMessageSize 8 KiB below the dead-letter queue's, so that the reason fits beside any body.
// If a copy doesn't fit, or SQS rejects its attributes, the message is sent as up to 16 pieces, called stubs, and its
// group goes on.
// Each stub has the reason and Claimonce-Stub, and never runs.
// Join their bodies in order to get the whole message as JSON, with the fields MessageBody and MessageAttributes.
//
// A message that is still too large stays in its queue, and the error says so. SQS's redrive policy is the last resort.
// Set its maxReceiveCount far above MaxAttempts, because waiting for a key in progress uses up receives.
package sqs
