// Package onlambda runs a worker on AWS Lambda, triggered by a standard or FIFO SQS queue.
//
//	lambda.Start(onlambda.SQS(cfg))
//
// Here cfg is an ordinary [consumer.Config] with sqs.Queue(url) as its Source, and lambda is the AWS package
// github.com/aws/aws-lambda-go/lambda. You must also invoke the function on a schedule; see [Reconcile]. See
// docs/lambda.md for the full guide.
//
// This package's API is promised: it changes only as docs/upgrading.md allows.
//
// # The event source mapping
//
// The function deletes finished messages itself. If any message must be redelivered, it fails the invocation with the
// error type messagesLeft, so Lambda's Errors metric also counts ordinary retries.
//
//   - An event filter must match every message that should run, because Lambda deletes the others.
//   - Turn on ReportBatchItemFailures. Without it, Lambda scales down polling after failed invocations.
//   - Choose a batch size that the function can finish in half of its timeout.
//   - On a FIFO queue, keep maxReceiveCount above the batch size plus five, or the messages of a slow group can be
//     processed out of order.
//
// # The timeout
//
// Set the function's timeout to 30 seconds or more. A timeout below 10 seconds is rejected. Handler contexts expire 7
// seconds before the timeout to leave time for storing outcomes.
//
// Wait for every goroutine that your handler starts. Otherwise Lambda freezes the goroutine, which could then make a
// payment during a later invocation, after the operation has already been retried. If a handler, step or lookup
// function is itself still running when its invocation ends, the process exits.
//
// # Metrics
//
// Each invocation prints a few metrics to standard output in CloudWatch's embedded metric format. To disable them, set
// the environment variable CLAIMONCE_METRICS=off.
package onlambda
