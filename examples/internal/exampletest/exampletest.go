// Package exampletest holds the set-up that the examples' tests share.
package exampletest

import (
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/psp"
	"github.com/claimonce/claimonce/internal/testkit/stage"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store/dynamo"
)

// OwnTable names the application's own table.
const OwnTable = "entries"

// A Rig is a ledger, its DynamoDB and a provider that would pay twice, all in this process.
type Rig struct {
	Ledger   *dedupe.Ledger
	DynamoDB *dynamodb.Client
	Provider *psp.Client
	Charges  func() []psp.Receipt
}

// New returns a rig with empty tables. It opens no socket, so it works in a synctest bubble.
func New(t *testing.T, cfg dedupe.Config) Rig {
	t.Helper()
	client := dynamodb.NewFromConfig(aws.Config{
		Region: "us-east-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		HTTPClient: awstest.New(awstest.Config{}).Client(), BaseEndpoint: aws.String("http://embedded.invalid"),
	})
	if _, err := dynamo.Setup(t.Context(), client, "records"); err != nil {
		t.Fatal(err)
	}
	if err := stage.MakeTable(t.Context(), client, OwnTable); err != nil {
		t.Fatal(err)
	}
	store, err := dynamo.New(client, "records", dynamo.Config{})
	if err != nil {
		t.Fatal(err)
	}
	ledger, err := dedupe.NewLedger(store, cfg)
	if err != nil {
		t.Fatal(err)
	}
	bank, err := psp.Open(psp.Config{Kind: psp.Plain})
	if err != nil {
		t.Fatal(err)
	}
	return Rig{ledger, client, psp.NewClient("http://provider.invalid", time.Second, psp.Wire(bank)), bank.Ledger}
}
