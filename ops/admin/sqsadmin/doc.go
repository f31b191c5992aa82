// Package sqsadmin lets the console and the CLI count and redrive the dead letters of an SQS queue.
//
//	client.Queues["refund"] = sqsadmin.Queue{Client: sqsClient, URL: queueURL}
//
// SQS has no way to peek at a message. Polling therefore increments each dead letter's receive count and hides it from
// other consumers until the batch is closed, for at most 15 minutes. A redrive in progress extends that time.
//
// The IAM policies are in ops/deploy/terraform/policies: viewer.json allows counting, and operator.json allows
// redriving.
//
// This package's API is not promised: any release may change it.
package sqsadmin
