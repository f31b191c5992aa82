package dynamoaudit_test

import (
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/ops/audit/dynamoaudit"
)

func clientOf(server *awstest.Server) *dynamodb.Client { return clientVia(server.Client()) }

func clientVia(way aws.HTTPClient) *dynamodb.Client {
	return dynamodb.NewFromConfig(aws.Config{
		Region: "eu-central-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		HTTPClient: way, BaseEndpoint: aws.String("http://dynamodb.invalid"),
	})
}

// newTable creates the audit table with Setup and returns it.
func newTable(t *testing.T, client *dynamodb.Client, cfg dynamoaudit.Config) *dynamoaudit.Table {
	t.Helper()
	if rep, err := dynamoaudit.Setup(t.Context(), client, "audit"); err != nil || len(rep.Problems) > 0 {
		t.Fatalf("got %+v, %v", rep, err)
	}
	table, err := dynamoaudit.New(client, "audit", cfg)
	if err != nil {
		t.Fatal(err)
	}
	return table
}

// create creates a table without using Setup, so that tests can give it the wrong schema. keys holds alternating
// attribute names and types, partition key first. ttl is the TTL attribute, or empty to leave TTL disabled.
func create(t *testing.T, client *dynamodb.Client, name, ttl string, keys ...string) {
	t.Helper()
	in := &dynamodb.CreateTableInput{TableName: &name, BillingMode: types.BillingModePayPerRequest}
	for i, kind := range []types.KeyType{types.KeyTypeHash, types.KeyTypeRange} {
		if len(keys) > 2*i {
			in.KeySchema = append(in.KeySchema, types.KeySchemaElement{AttributeName: &keys[2*i], KeyType: kind})
			in.AttributeDefinitions = append(in.AttributeDefinitions, types.AttributeDefinition{
				AttributeName: &keys[2*i], AttributeType: types.ScalarAttributeType(keys[2*i+1]),
			})
		}
	}
	if _, err := client.CreateTable(t.Context(), in); err != nil {
		t.Fatal(err)
	}
	if ttl == "" {
		return
	}
	if _, err := client.UpdateTimeToLive(t.Context(), &dynamodb.UpdateTimeToLiveInput{
		TableName:               &name,
		TimeToLiveSpecification: &types.TimeToLiveSpecification{AttributeName: &ttl, Enabled: aws.Bool(true)},
	}); err != nil {
		t.Fatal(err)
	}
}
