// Command verifyaws checks, on an account of SQS and DynamoDB, the behavior that this module relies on: the facts of
// tests/verifyaws/README.md, each by its id.
//
//	go run ./tests/verifyaws [-endpoint URL] [-region REGION] [-prefix PREFIX] [-known FILE] [-keep] [-yes]
//
// It uses the AWS SDK's usual environment (AWS_PROFILE, AWS_REGION, AWS_ENDPOINT_URL and so on). It says what it will
// create and what that costs, and asks first unless -yes is given. It touches only its own table and queues, which are
// tagged and have random names under the prefix. It deletes them at the end, even after an interrupt or a failure.
//
// Each fact gets a line: it holds, does not hold (with what was seen), could not be checked (with the error), or is not
// checked here (with the reason). The exit code is 0 if every checked fact holds.
//
// It needs these permissions on tables and queues whose names begin with the prefix:
//   - dynamodb:CreateTable, DescribeTable, DeleteTable, TagResource, UpdateTimeToLive, DescribeTimeToLive, PutItem,
//     GetItem, DeleteItem, BatchWriteItem, Query and Scan
//   - sqs:CreateQueue, TagQueue, DeleteQueue, GetQueueUrl, GetQueueAttributes, SendMessage, ReceiveMessage,
//     DeleteMessage, ChangeMessageVisibility and StartMessageMoveTask
//
// # Servers other than AWS
//
// The -known file lists the facts that a server is known to fail, one per line: the id, then the reason. A listed fact
// that holds is an error, because the list is out of date.
package main
