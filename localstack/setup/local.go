package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"

	"github.com/claimonce/claimonce/localstack/awstest"
)

const envFile = "claimonce.env"

// envScript points a shell to the local server. It unsets the variables that could lead to another server.
// The region is there twice, because Python's boto3 reads only AWS_DEFAULT_REGION.
const envScript = `unset AWS_PROFILE AWS_SESSION_TOKEN AWS_ENDPOINT_URL_SQS AWS_ENDPOINT_URL_DYNAMODB
export AWS_ACCESS_KEY_ID=test AWS_SECRET_ACCESS_KEY=test AWS_REGION=us-east-1 AWS_DEFAULT_REGION=us-east-1
export AWS_ENDPOINT_URL=%s
export QUEUE_URL=%s
`

// serveLocal serves SQS and DynamoDB from memory, with the queue and the table in place, until ctx ends.
// With -kafka it serves Kafka too. The file of variables appears when all servers are ready.
func serveLocal(ctx context.Context, o options, stdout io.Writer) (err error) {
	//nolint:contextcheck // Listen does not block.
	server, err := awstest.New().Listen(fmt.Sprintf("127.0.0.1:%d", o.port))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, server.Close()) }()

	o.endpoint = server.URL()
	cfg := aws.Config{Region: "us-east-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", "")}
	var found report
	if err := ensure(ctx, cfg, o, &found); err != nil {
		return err
	}
	found.print(stdout)
	env := fmt.Appendf(nil, envScript, o.endpoint, found.queueURL)
	if o.kafka != "" {
		broker, err := serveKafka(o)
		if err != nil {
			return err
		}
		defer broker.Close()
		address := broker.ListenAddrs()[0]
		env = fmt.Appendf(env, "export KAFKA_BROKERS=%s\n", address)
		fmt.Fprintf(stdout, "Kafka is ready at %s, with the topics %s.\n", address, o.kafka)
	}
	if err := os.WriteFile(envFile, env, 0o600); err != nil {
		return err
	}
	fmt.Fprintf(stdout, "SQS and DynamoDB are ready at %s. To use them: source ./%s\n", o.endpoint, envFile)
	<-ctx.Done()
	return nil
}
