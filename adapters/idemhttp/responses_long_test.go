//go:build long

package idemhttp_test

import (
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"

	"github.com/claimonce/claimonce/internal/testkit/idemhttptest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store/dynamo"
)

func TestResponsesOnDynamoDB(t *testing.T) {
	t.Parallel()
	client := dynamodb.New(dynamodb.Options{
		Region: "us-east-1", BaseEndpoint: aws.String("http://aws.invalid"),
		HTTPClient: awstest.New().Client(),
	})
	if _, err := dynamo.Setup(t.Context(), client, "claimonce"); err != nil {
		t.Fatal(err)
	}
	store, err := dynamo.New(client, "claimonce", dynamo.Config{CallTimeout: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	idemhttptest.RunResponseTests(t, store)
}
