package root_test

import (
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/audit/dynamoaudit"
)

func TestInspectShowsTheProviderIDInACompletedOperationsProposalOnlyWithResult(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.env["CLAIMONCE_AUDIT_TABLE"] = "trail"
		h.exec("table create", exitOK)
		h.refund("order-1", "", errReset)
		trail, err := dynamoaudit.New(dynamodb.NewFromConfig(aws.Config{
			Region: "us-east-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
			HTTPClient: h.server.Client(), BaseEndpoint: aws.String("http://dynamodb.invalid"),
		}), "trail", dynamoaudit.Config{})
		basetest.Must(t, err)
		basetest.Must(t, trail.Append(t.Context(), []audit.Entry{{
			ID: "0", Time: time.Now(), Operation: "refund", Event: "propose_resolve", Operator: "ann",
			KeyHash:  dedupe.Key{Operation: "refund", ID: "order-1"}.Hash(),
			Proposal: &audit.Proposal{ProviderID: "refund_9001"},
		}}))
		h.exec("resolve order-1 -o refund --skip-steps --reason listed --yes", exitOK)
		h.wantNoText("inspect order-1 -o refund --json", "refund_9001")
		h.wantText("inspect order-1 -o refund --json --result", "refund_9001")
	})
}
