// Package onlambda runs a worker on AWS Lambda, behind a standard or FIFO queue.
//
//	lambda.Start(onlambda.SQS(cfg))
//
// cfg is the worker's own [consumer.Config], with sqs.Queue(url) as its Source. Package lambda is AWS's
// github.com/aws/aws-lambda-go/lambda. Also invoke the function on a schedule: see [Reconcile]. docs/lambda.md is the
// guide.
//
// This package's API is promised: it changes only as docs/upgrading.md allows.
//
// # The event source mapping
//
// The function deletes finished messages itself. If any message must come back, it fails the invocation with the error
// type messagesLeft. So Lambda's metric Errors also counts ordinary retries.
//
//   - Set no filter, because Lambda deletes the messages that don't match it.
//   - Turn on ReportBatchItemFailures. Without it, Lambda polls less after failed invocations.
//   - Choose a batch size that the function can finish in half of its timeout.
//   - On a FIFO queue, keep maxReceiveCount above the batch size plus five, or a slow group can lose its order.
//
// # The timeout
//
// Give the function 30 seconds or more. Less than 10 is rejected. The handlers' contexts end 7 seconds before the
// timeout, so that their outcomes can be stored.
//
// Wait for every goroutine that your handler starts. Lambda would freeze it, and it could pay during a later
// invocation, after the operation has run again. If a handler, step or lookup function itself still runs when its
// invocation ends, the process exits.
//
// # Metrics
//
// Each invocation prints a few metrics to standard output, in CloudWatch's embedded metric format. The environment
// variable CLAIMONCE_METRICS=off turns them off.
package onlambda
