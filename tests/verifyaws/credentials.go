package main

import (
	"context"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
)

// bogusCredentials returns well-formed credentials that belong to no account.
func bogusCredentials() aws.CredentialsProvider {
	return credentials.NewStaticCredentialsProvider("AKIAVERIFYAWSVERIFYA", "none", "")
}

var errAcceptsAnyCredentials = &skipError{"an emulator may accept any credentials"}

// checkDynamoBadCredentials verifies that DynamoDB rejects unknown credentials with an error code that the store
// recognizes.
func checkDynamoBadCredentials(ctx context.Context, w *awsEnv) error {
	if !w.aws {
		return errAcceptsAnyCredentials
	}
	client := dynamodb.New(w.dynamo.Options(), func(o *dynamodb.Options) { o.Credentials = bogusCredentials() })
	_, err := client.GetItem(ctx, &dynamodb.GetItemInput{
		TableName: &w.table.name, Key: dynamoItem{"id": stringAttr("~check")},
	})
	return wantErrorCode("a call with unknown credentials", err,
		"UnrecognizedClientException", "InvalidSignatureException")
}

// checkSQSBadCredentials verifies that SQS rejects unknown credentials with an error code that the adapter recognizes.
func checkSQSBadCredentials(ctx context.Context, w *awsEnv) error {
	if !w.aws {
		return errAcceptsAnyCredentials
	}
	q, err := w.newQueue(ctx)
	if err != nil {
		return err
	}
	client := sqs.New(w.sqs.Options(), func(o *sqs.Options) { o.Credentials = bogusCredentials() })
	_, err = client.ReceiveMessage(ctx, &sqs.ReceiveMessageInput{QueueUrl: &q.url})
	return wantErrorCode("a call with unknown credentials", err,
		"InvalidClientTokenId", "UnrecognizedClientException",
		"SignatureDoesNotMatch", "InvalidAccessKeyId", "InvalidSecurity")
}
