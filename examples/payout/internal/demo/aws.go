package demo

import (
	"context"
	"fmt"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/examples/payout/pay"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

// A database holds claimonce's records and the application's table.
type database struct {
	records store.Store
	client  *dedupe.Client
	table   pay.Table
}

type openDatabaseFunc func(context.Context, dedupe.Config) (database, error)

func newEmbeddedAWS() aws.Config {
	return aws.Config{
		Region: "us-east-1", Credentials: credentials.NewStaticCredentialsProvider("embedded", "embedded", ""),
		HTTPClient: awstest.New().Client(), BaseEndpoint: aws.String("http://embedded.invalid"),
	}
}

func openDynamo(ctx context.Context, cfg dedupe.Config) (database, error) {
	db := dynamodb.NewFromConfig(newEmbeddedAWS())
	if _, err := dynamo.Setup(ctx, db, "claimonce"); err != nil {
		return database{}, err
	}
	records, err := dynamo.New(db, "claimonce", dynamo.Config{})
	if err != nil {
		return database{}, err
	}
	client, err := dedupe.NewClient(records, cfg)
	if err != nil {
		return database{}, err
	}
	table := pay.DynamoTable{Client: db, Name: "payouts", Dedupe: client}
	return database{records, client, table}, table.Create(ctx)
}

// createQueue creates the worker's queue and its dead-letter queue.
func createQueue(ctx context.Context, client *awssqs.Client) (url string, _ error) {
	const arn = "arn:aws:sqs:us-east-1:000000000000:payouts" // the ARN that the embedded server assigns
	allow := fmt.Sprintf(`{"redrivePermission":"byQueue","sourceQueueArns":[%q]}`, arn)
	_, err := client.CreateQueue(ctx, &awssqs.CreateQueueInput{
		QueueName: aws.String("payouts-dead"), Attributes: map[string]string{"RedriveAllowPolicy": allow},
	})
	if err != nil {
		return "", err
	}
	policy := fmt.Sprintf(`{"deadLetterTargetArn":%q,"maxReceiveCount":1000}`, arn+"-dead")
	created, err := client.CreateQueue(ctx, &awssqs.CreateQueueInput{
		QueueName: aws.String("payouts"), Attributes: map[string]string{"RedrivePolicy": policy},
	})
	if err != nil {
		return "", err
	}
	return *created.QueueUrl, nil
}
