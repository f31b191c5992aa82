package doctor

import (
	"context"
	"fmt"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/internal/aws/awsclient"
	"github.com/claimonce/claimonce/internal/aws/ddbinspect"
)

// callTimeout bounds network calls, because the AWS SDK would otherwise wait forever on a dead connection.
const callTimeout = 10 * time.Second

const (
	textNeededByWorker = "a worker cannot run without it"
	textOnlyJobs       = "only a Job under AtLeastOnce can run, and operations that need attention cannot be listed"
)

// reportIfDenied reports whether err was caused by a missing permission. If so, it adds a finding, unless the same one
// has already been added.
func (c *checker) reportIfDenied(err error, isError bool, resource, consequence string) bool {
	permission := awsclient.MissingPermission(err)
	problem := fmt.Sprintf("%s is denied on %s: %s", permission, resource, consequence)
	if permission == "" || c.hasFinding(problem) {
		return permission != ""
	}
	fix := "grant it to whoever runs doctor"
	switch {
	case isError:
		fix = "grant it to the worker, or run doctor with the worker's credentials"
	case c.AsWorker:
		fix = "grant it to the worker"
	}
	c.Findings = append(c.Findings, Finding{isError, problem, fix})
	return true
}

// reportIfTableDenied is like reportIfDenied, for a table permission that every worker requires.
func (c *checker) reportIfTableDenied(err error, operation string) bool {
	resource := "the table " + c.Table
	if len(c.Worker.Operations) > 1 {
		resource += fmt.Sprintf(" for the keys of %q", operation)
	}
	return c.reportIfDenied(err, true, resource, textNeededByWorker)
}

// checkDescribePermissions checks the optional DescribeTable and DescribeTimeToLive permissions and returns false if
// either is denied. It also warns if TTL is disabled. The worker's startup check only logs these problems.
func (c *checker) checkDescribePermissions(ctx context.Context) bool {
	if c.DynamoDB == nil {
		c.markChecked("the table " + c.Table)
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	resource := "the table " + c.Table
	_, err := c.DynamoDB.DescribeTable(ctx, &dynamodb.DescribeTableInput{TableName: &c.Table})
	describeDenied := c.reportIfDenied(err, false, resource, "its keys and index were not checked")
	ttl, err := c.DynamoDB.DescribeTimeToLive(ctx, &dynamodb.DescribeTimeToLiveInput{TableName: &c.Table})
	c.addWarningFindingIf(err == nil && ddbinspect.IsTTLOff(ttl.TimeToLiveDescription),
		"the table's TTL is off, so expired records are never deleted", c.CommandLine("table", "create"))
	if c.reportIfDenied(err, false, resource, "its TTL was not checked") || describeDenied {
		return false
	}
	c.markChecked(resource)
	return true
}

// checkSQSPermissions tests permissions without touching any messages, by making calls with invalid arguments such as a
// batch size of 11 or a delay of 901 seconds. An access-denied error shows that the permission is missing. Any other
// error is inconclusive, because SQS may validate arguments before it checks permissions.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/APIReference/API_ReceiveMessage.html
func (c *checker) checkSQSPermissions(ctx context.Context, url, dlqURL string) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	resource, fakeHandle := "the queue "+c.Worker.Queue, aws.String("claimonce-doctor")
	_, err := c.Worker.SQS.ReceiveMessage(ctx, &awssqs.ReceiveMessageInput{
		QueueUrl: &url, MaxNumberOfMessages: 11, VisibilityTimeout: 1, WaitTimeSeconds: 1,
	})
	c.reportIfDenied(err, true, resource, textNeededByWorker)
	_, err = c.Worker.SQS.ChangeMessageVisibility(ctx, &awssqs.ChangeMessageVisibilityInput{
		QueueUrl: &url, ReceiptHandle: fakeHandle, VisibilityTimeout: 1,
	})
	c.reportIfDenied(err, true, resource, textNeededByWorker)
	if !c.AsWorker {
		return
	}
	_, err = c.Worker.SQS.DeleteMessage(ctx, &awssqs.DeleteMessageInput{QueueUrl: &url, ReceiptHandle: fakeHandle})
	c.reportIfDenied(err, true, resource, textNeededByWorker)
	if dlqURL == "" {
		return
	}
	_, err = c.Worker.SQS.SendMessage(ctx, &awssqs.SendMessageInput{
		QueueUrl: &dlqURL, MessageBody: aws.String("\x01"), DelaySeconds: 901,
	})
	c.reportIfDenied(err, false, "its dead-letter queue",
		"messages are dead-lettered only by the redrive policy, with no reason attached")
}
