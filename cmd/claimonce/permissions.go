package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/smithy-go"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/dynamo"
)

// askTime is a timeout for calls, because the SDK waits for ever on a dead connection.
const askTime = 10 * time.Second

// lacking returns the missing permission that made a call fail, or "".
func lacking(err error) string {
	answer, answered := errors.AsType[smithy.APIError](err)
	call, made := errors.AsType[*smithy.OperationError](err)
	if !answered || !made || !strings.HasPrefix(answer.ErrorCode(), "AccessDenied") {
		return ""
	}
	return strings.ToLower(call.ServiceID) + ":" + call.OperationName
}

// denied reports whether a call lacked a permission, and adds one finding per permission.
func (c *checkup) denied(err error, wrong bool, on, so string) bool {
	permission := lacking(err)
	what := fmt.Sprintf("%s is denied on %s: %s", permission, on, so)
	if permission == "" || c.said(what) {
		return permission != ""
	}
	fix := "allow it to whoever runs this"
	if wrong {
		fix = "allow it to the worker; if these credentials are not its own, run this with those"
	}
	c.found = append(c.found, finding{wrong, what, fix})
	return true
}

// deniedRecords is denied for the table calls that every worker makes.
func (c *checkup) deniedRecords(err error) bool {
	return c.denied(err, true, "the table "+c.table, "a worker runs nothing without it")
}

// records tries a worker's calls on the table. Its write changes nothing, because it expects an impossible revision.
func (c *checkup) records(ctx context.Context, client *dynamodb.Client, store *dynamo.Store, ledger *dedupe.Ledger) {
	key := dedupe.Key{Tenant: c.rules.scope.tenant, Operation: c.rules.scope.operation, ID: "claimonce-doctor"}
	if _, err := store.Load(ctx, key); err != nil && !c.deniedRecords(err) {
		if !errors.Is(err, dedupe.ErrSetup) { // there is no such table: the worker's own check has said it
			c.errors(err)
		}
		return
	}
	never := dedupe.Record{
		Schema: dedupe.SchemaVersion, Key: key, State: dedupe.StateReleased, Revision: "claimonce-doctor",
	}
	_, err := store.Swap(ctx, key, dedupe.AtRevision("none"), never)
	if !c.deniedRecords(err) && !errors.Is(err, dedupe.ErrConflict) {
		c.errors(err)
	}
	c.waiting(ctx, ledger, c.described(ctx, client))
	c.stored(ctx, store)
}

// described checks the two optional permissions to describe the table. A worker's own check is silent about them.
func (c *checkup) described(ctx context.Context, client *dynamodb.Client) bool {
	ctx, cancel := context.WithTimeout(ctx, askTime)
	defer cancel()
	on := "the table " + c.table
	_, err := client.DescribeTable(ctx, &dynamodb.DescribeTableInput{TableName: &c.table})
	blind := c.denied(err, false, on, "its keys and index were not looked at")
	_, err = client.DescribeTimeToLive(ctx, &dynamodb.DescribeTimeToLiveInput{TableName: &c.table})
	if c.denied(err, false, on, "its TTL was not looked at") || blind {
		return false
	}
	c.saw(on)
	return true
}

// waiting reports the operations that need a person.
func (c *checkup) waiting(ctx context.Context, ledger *dedupe.Ledger, described bool) {
	found, err := attentionList(ctx, ledger, &scope{})
	if !c.denied(err, false, "the table's index",
		"what needs a person was not looked for, and a worker with a Reconciler could not look for it either") &&
		(!described || !errors.Is(err, dedupe.ErrSetup)) { // the worker's own check has said that
		c.errors(err)
	}
	c.note(len(found) == 1, "1 operation needs a person", "claimonce list --attention")
	c.note(len(found) > 1, fmt.Sprintf("%d operations need a person", len(found)), "claimonce list --attention")
}

const neededOfSQS = "a worker does not work without it"

// messages makes calls with values that SQS must refuse. If SQS denies access, the permission is missing. Any other
// error proves little, because SQS may check the values first.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/APIReference/API_ReceiveMessage.html
func (c *checkup) messages(ctx context.Context, client *awssqs.Client, url, deadURL string) {
	ctx, cancel := context.WithTimeout(ctx, askTime)
	defer cancel()
	on, none := "the queue "+c.broker.queue, aws.String("claimonce-doctor")
	_, err := client.ReceiveMessage(ctx, &awssqs.ReceiveMessageInput{
		QueueUrl: &url, MaxNumberOfMessages: 11, VisibilityTimeout: 1, WaitTimeSeconds: 1,
	})
	c.denied(err, true, on, neededOfSQS)
	_, err = client.ChangeMessageVisibility(ctx, &awssqs.ChangeMessageVisibilityInput{
		QueueUrl: &url, ReceiptHandle: none, VisibilityTimeout: 1,
	})
	c.denied(err, true, on, neededOfSQS)
	if !c.asWorker {
		return
	}
	_, err = client.DeleteMessage(ctx, &awssqs.DeleteMessageInput{QueueUrl: &url, ReceiptHandle: none})
	c.denied(err, true, on, neededOfSQS)
	if deadURL == "" {
		return
	}
	_, err = client.SendMessage(ctx, &awssqs.SendMessageInput{
		QueueUrl: &deadURL, MessageBody: aws.String("\x01"), DelaySeconds: 901,
	})
	c.denied(err, true, "its dead-letter queue", "what can never run has no place to go")
}
