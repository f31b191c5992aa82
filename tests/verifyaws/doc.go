// Command verifyaws checks that SQS and DynamoDB in your AWS account behave the way this module assumes. Each
// assumption is called a fact, and is listed by ID in tests/verifyaws/README.md.
//
//	go run ./tests/verifyaws [-endpoint URL] [-region REGION] [-prefix PREFIX] [-known FILE] [-keep] [-yes]
//
// The command reads the standard AWS SDK environment variables (AWS_PROFILE, AWS_REGION, AWS_ENDPOINT_URL and so on).
// It prints what it will create and the expected cost, and asks for confirmation unless -yes is set. It touches only
// its own table and queues, which are tagged and have random names that begin with the prefix. It deletes them at the
// end, even after an interrupt or a failure.
//
// The report has one line per fact, stating whether the fact holds, does not hold (with the observed behavior), could
// not be checked (with the error), or was skipped (with the reason). The exit code is 0 if every checked fact holds.
//
// The command needs these permissions on tables and queues whose names begin with the prefix:
//   - dynamodb:CreateTable, DescribeTable, DeleteTable, TagResource, UpdateTimeToLive, DescribeTimeToLive, PutItem,
//     GetItem, DeleteItem, BatchWriteItem, Query and Scan
//   - sqs:CreateQueue, TagQueue, DeleteQueue, GetQueueUrl, GetQueueAttributes, SendMessage, ReceiveMessage,
//     DeleteMessage, ChangeMessageVisibility and StartMessageMoveTask
//
// # Servers other than AWS
//
// The -known file lists the facts that are known not to hold on a server. Each line has an ID followed by the reason.
// It is an error if a listed fact does hold, because that means the list is out of date.
package main
