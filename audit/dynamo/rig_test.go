package dynamo_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/audit"
	"github.com/claimonce/claimonce/audit/dynamo"
	"github.com/claimonce/claimonce/awstest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/memory"
)

func clientOf(server *awstest.Server) *dynamodb.Client { return clientBy(server.Client()) }

func clientBy(way aws.HTTPClient) *dynamodb.Client {
	return dynamodb.NewFromConfig(aws.Config{
		Region: "eu-central-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		HTTPClient: way, BaseEndpoint: aws.String("http://dynamodb.invalid"),
	})
}

// made gives a table that Setup has made.
func made(t *testing.T, client *dynamodb.Client, cfg dynamo.Config) *dynamo.Table {
	t.Helper()
	if rep, err := dynamo.Setup(t.Context(), client, "audit"); err != nil || len(rep.Problems) > 0 {
		t.Fatalf("got %+v, %v", rep, err)
	}
	table, err := dynamo.New(client, "audit", cfg)
	if err != nil {
		t.Fatal(err)
	}
	return table
}

// create makes a table that is perhaps not as it should be: keys as "name type name type", and the attribute of its
// TTL, if any.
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

func keyOf(i int) dedupe.Key {
	return dedupe.Key{Tenant: "acme", Operation: "refund", ID: fmt.Sprint("jane-", i)}
}

// entries are n of one operation, a second apart.
func entries(key dedupe.Key, n int) []audit.Entry {
	list := make([]audit.Entry, n)
	for i := range list {
		list[i] = audit.Entry{
			ID: fmt.Sprintf("trail-%012d", i), Time: time.Date(2026, 3, 1, 12, 0, i, 0, time.UTC), Event: "claim",
			Tenant: key.Tenant, Operation: key.Operation, KeyHash: key.Hash(), Attempt: i + 1,
		}
	}
	return list
}

// work runs operations whose trail goes into a table, and ends the trail.
func work(t *testing.T, table *dynamo.Table, operations int) {
	t.Helper()
	trail, err := audit.New(table, audit.Config{})
	if err != nil {
		t.Fatal(err)
	}
	l, err := dedupe.NewLedger(memory.New(), dedupe.Config{OnAbandoned: dedupe.Rerun, Observe: trail.Observe})
	if err != nil {
		t.Fatal(err)
	}
	for i := range operations {
		_, err := dedupe.Do(t.Context(), l, keyOf(i), []byte("1"),
			func(context.Context, *dedupe.Operation) (int, error) { return 1, nil })
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := trail.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
}

func wantHistory(t *testing.T, table *dynamo.Table, key dedupe.Key) {
	t.Helper()
	got, err := table.History(t.Context(), key)
	if err != nil || len(got) != 2 || got[0].Event != "claim" ||
		got[1].Event != "complete" || got[1].KeyHash != key.Hash() {
		t.Errorf("got %+v, %v, want the claim and the completion", got, err)
	}
}

func wantOrder(t *testing.T, got []audit.Entry, err error, n int) {
	t.Helper()
	if err != nil || len(got) != n {
		t.Fatalf("got %d entries, %v, want %d", len(got), err, n)
	}
	for i, e := range got {
		if e.Attempt != i+1 {
			t.Fatalf("entry %d is number %d", i+1, e.Attempt)
		}
	}
}
