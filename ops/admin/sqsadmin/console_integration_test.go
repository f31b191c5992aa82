//go:build integration

package sqsadmin_test

import (
	"os"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/internal/testkit/accounttest"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/internal/testkit/testsetup"
	"github.com/claimonce/claimonce/ops/admin/sqsadmin"
	"github.com/claimonce/claimonce/ops/audit/dynamoaudit"
	"github.com/claimonce/claimonce/store/dynamo"
)

// emulatorConfig returns the settings for the emulator whose URL is in the given environment variable.
func emulatorConfig(t *testing.T, variable string) aws.Config {
	endpoint := os.Getenv(variable)
	if endpoint == "" {
		t.Fatalf("set %s to the URL of an emulator, for example http://127.0.0.1:4566", variable)
	}
	login := credentials.NewStaticCredentialsProvider("test", "test", "")
	return aws.Config{Region: "us-east-1", BaseEndpoint: &endpoint, Credentials: login}
}

func TestServerConsoleDecidesAndRedrivesAcrossRestarts(t *testing.T) {
	t.Parallel()
	ctx, name := t.Context(), accounttest.UniqueName("console-")
	tables := dynamodb.NewFromConfig(emulatorConfig(t, "CLAIMONCE_DYNAMO_ENDPOINT"))
	_, err := dynamo.Setup(ctx, tables, name)
	basetest.Must(t, err)
	records, err := dynamo.New(tables, name, dynamo.Config{})
	basetest.Must(t, err)
	_, err = dynamoaudit.Setup(ctx, tables, name+"-audit")
	basetest.Must(t, err)
	trail, err := dynamoaudit.New(tables, name+"-audit", dynamoaudit.Config{})
	basetest.Must(t, err)

	queues := awssqs.NewFromConfig(emulatorConfig(t, "CLAIMONCE_SQS_ENDPOINT"))
	url, _, err := testsetup.MakeQueues(ctx, queues, name, name+"-replies")
	basetest.Must(t, err)
	message := &awssqs.SendMessageInput{QueueUrl: &url, MessageBody: new(consoletest.RestartBody)}
	_, err = queues.SendMessage(ctx, message)
	basetest.Must(t, err)
	source, err := sqs.New(queues, url, sqs.Config{})
	basetest.Must(t, err)
	consoletest.RunRestartTest(t, consoletest.Servers{
		Store: records, Trail: trail, Queue: sqsadmin.Queue{Client: queues, URL: url}, Source: source,
	})
}
