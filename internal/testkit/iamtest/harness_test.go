package iamtest_test

import (
	"flag"
	"testing"
	"testing/synctest"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/internal/testkit/iamtest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store/dynamo"
)

var rewrite = flag.Bool("rewrite", false, "regenerate the IAM policies in ops/deploy/terraform")

const (
	table    = "claimonce"
	appTable = "accounts" // the application's own table
)

// resourceNames maps the harness's table and queue names to their resource names in the Terraform module.
var resourceNames = map[string]iamtest.TerraformResourceName{
	table: iamtest.Table, appTable: iamtest.Others,
	"refunds": iamtest.Queue, "refunds-dlq": iamtest.DeadLetters,
	"refunds.fifo": iamtest.Queue, "refunds-dlq.fifo": iamtest.DeadLetters,
}

// A harness emulates the AWS resources that the Terraform module creates. It runs in process on a fake clock.
type harness struct {
	*testing.T

	server *awstest.Server
	tables *dynamodb.Client
	queues *awssqs.Client
}

func withHarness(t *testing.T, f func(h *harness)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := &harness{T: t, server: awstest.New()}
		cfg := aws.Config{
			Region: "eu-west-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
			HTTPClient: h.server.Client(), BaseEndpoint: aws.String("http://aws.invalid"),
		}
		h.tables, h.queues = dynamodb.NewFromConfig(cfg), awssqs.NewFromConfig(cfg)
		if _, err := dynamo.Setup(t.Context(), h.tables, table); err != nil {
			t.Fatal(err)
		}
		f(h)
	})
}

func (h *harness) store(cfg dynamo.Config) *dynamo.Store {
	h.Helper()
	s, err := dynamo.New(h.tables, table, cfg)
	if err != nil {
		h.Fatal(err)
	}
	return s
}
