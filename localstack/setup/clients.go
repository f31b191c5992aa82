package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/feature/ec2/imds"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/sns"
	"github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/internal/aws/awsclient"
)

// loadAWSConfig loads the SDK's endpoint and region settings but never uses the user's secret key. This ensures that
// real AWS rejects every call, even one made through a tunnel that looks like an emulator.
func (o options) loadAWSConfig(ctx context.Context) (aws.Config, error) {
	keyID := cmp.Or(os.Getenv("AWS_ACCESS_KEY_ID"), "test") // Some emulators isolate resources by access key.
	cfg, err := config.LoadDefaultConfig(ctx,
		config.WithRegion(o.region),
		config.WithDefaultRegion("us-east-1"),
		config.WithCredentialsProvider(credentials.NewStaticCredentialsProvider(keyID, "test", "")),
		config.WithEC2IMDSClientEnableState(imds.ClientDisabled),
	)
	if err != nil {
		return aws.Config{}, fmt.Errorf("load AWS configuration: %w", err)
	}
	return cfg, nil
}

type clients struct {
	sqs    *sqs.Client
	sns    *sns.Client
	dynamo *dynamodb.Client
}

// newClients creates the AWS clients. It fails unless every service that the flags require has an emulator endpoint. It
// reads the endpoints from the clients, because only the SDK knows which variable or profile takes precedence.
func (o options) newClients(cfg aws.Config) (clients, error) {
	// Apply -endpoint to each client. If it were set on the shared config, AWS_ENDPOINT_URL_SQS would override it.
	var endpoint *string
	if o.endpoint != "" {
		endpoint = &o.endpoint
	}
	c := clients{
		sqs: sqs.NewFromConfig(cfg, func(s *sqs.Options) { s.BaseEndpoint = cmp.Or(endpoint, s.BaseEndpoint) }),
		sns: sns.NewFromConfig(cfg, func(s *sns.Options) { s.BaseEndpoint = cmp.Or(endpoint, s.BaseEndpoint) }),
		dynamo: dynamodb.NewFromConfig(cfg, func(d *dynamodb.Options) {
			d.BaseEndpoint = cmp.Or(endpoint, d.BaseEndpoint)
		}),
	}
	var err error
	if o.queue != "" {
		err = requireEmulator("SQS", c.sqs.Options().BaseEndpoint)
	}
	if o.topic != "" {
		err = errors.Join(err, requireEmulator("SNS", c.sns.Options().BaseEndpoint))
	}
	if o.table != "" {
		err = errors.Join(err, requireEmulator("DynamoDB", c.dynamo.Options().BaseEndpoint))
	}
	if err != nil {
		return clients{}, fmt.Errorf("%w\nsetup requires an emulator: specify one with -endpoint or AWS_ENDPOINT_URL, "+
			"or start one with -local; for an AWS account, see docs/deploying.md", err)
	}
	return c, nil
}

func requireEmulator(service string, endpoint *string) error {
	switch url := aws.ToString(endpoint); {
	case url == "":
		return fmt.Errorf("there is no endpoint for %s", service)
	case awsclient.IsAWSEndpoint(url):
		return fmt.Errorf("the endpoint for %s belongs to AWS: %s", service, url)
	}
	return nil
}
