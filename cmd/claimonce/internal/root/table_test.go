package root_test

import (
	"bytes"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	ddb "github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/internal/testkit/sharedtable"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store/dynamo"
)

func TestTableCreateAndCheck(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.exec("table", exitUsage)
		h.exec("table check --table other", exitFailed)
		h.exec("table create --table other --audit-table trail", 0)
		h.exec("table create --table other --audit-table trail", 0)
		h.exec("table check --table other --audit-table trail", 0)
		h.exec("table check --table trail", exitFailed)
		h.golden("table")
	})
}

func TestExistingTableIsChangedOnlyWithApply(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		client := dynamodb.NewFromConfig(h.aws())
		app, err := sharedtable.Create(t.Context(), client, "app",
			sharedtable.Layout{PartitionKey: "PK", SortKey: "SK"})
		if err != nil {
			t.Fatal(err)
		}
		_, err = sharedtable.Create(t.Context(), client, "trail",
			sharedtable.Layout{PartitionKey: "operation", SortKey: "entry_at"})
		if err != nil {
			t.Fatal(err)
		}
		h.env["CLAIMONCE_TABLE"] = "app"
		h.server.ResetCalls()
		h.exec("table create --audit-table trail", 0)
		if n := h.server.CallCount("UpdateTable") + h.server.CallCount("UpdateTimeToLive"); n > 0 {
			t.Errorf("the preview made %d changes, want none", n)
		}
		h.exec("table create --audit-table trail --apply", 0)
		h.exec("table check", 0)
		h.input = "paid-before\n"
		h.exec("import - -o refund -t acme --reason migrated --yes", 0)
		h.exec("list --state completed", 0)
		time.Sleep(60 * 24 * time.Hour)
		h.exec("purge --yes", 0)
		if err := app.CheckUnchanged(t.Context()); err != nil {
			t.Error(err)
		}
		h.golden("table-existing")
	})
}

func TestTableCheckReportsMissingPermissions(t *testing.T) {
	for _, denied := range []string{"PutItem", "DescribeTable", "DescribeTimeToLive"} {
		withCLI(t, func(t *testing.T, h *harness) {
			h.server.Inject(awstest.FailBefore(denied, http.StatusBadRequest, "AccessDeniedException"))
			_, out, _ := h.run("table check")
			if !strings.Contains(out, "dynamodb:"+denied) || strings.Contains(out, ": ok\n") {
				t.Errorf("%s is denied: got %q, want a note about the missing permission", denied, out)
			}
		})
	}
}

func TestTableWithoutTheIndexIsAcceptedWithANote(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		newSQSEnv(h).open()
		tables := dynamodb.NewFromConfig(h.aws())
		h.env["CLAIMONCE_TABLE"] = "bare"
		h.createTableWithoutIndex("bare")
		_, err := tables.UpdateTimeToLive(t.Context(), &dynamodb.UpdateTimeToLiveInput{
			TableName:               new("bare"),
			TimeToLiveSpecification: &ddb.TimeToLiveSpecification{AttributeName: new("expires_at"), Enabled: new(true)},
		})
		if err != nil {
			t.Fatal(err)
		}
		wantTexts(t, h.exec("table check", 0), "note: the table has no index", "only a Job under AtLeastOnce")
		wantTexts(t, h.exec("doctor -o refund --queue refunds", 0), "no index", "only a Job under AtLeastOnce")
		wantTexts(t, h.exec("list --json", exitFailed), "cannot tell what needs attention")
		h.server.ResetCalls()
		h.exec("list --state unknown", 0)
		if h.server.CallCount("Scan") == 0 {
			t.Error("list --state unknown did not scan the table")
		}
	})
}

func (h *harness) createTableWithoutIndex(name string) {
	h.t.Helper()
	_, err := dynamodb.NewFromConfig(h.aws()).CreateTable(h.t.Context(), &dynamodb.CreateTableInput{
		TableName: &name, BillingMode: ddb.BillingModePayPerRequest,
		KeySchema:            []ddb.KeySchemaElement{{AttributeName: new("id"), KeyType: ddb.KeyTypeHash}},
		AttributeDefinitions: []ddb.AttributeDefinition{{AttributeName: new("id"), AttributeType: "S"}},
	})
	if err != nil {
		h.t.Fatal(err)
	}
}

func TestRegionSwitchRequiresConfirmation(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		old := h.aws()
		old.Region = "eu-central-1"
		table, err := dynamo.New(dynamodb.NewFromConfig(old), "claimonce", dynamo.Config{})
		if err = errors.Join(err, table.Activate(t.Context())); err != nil {
			t.Fatal(err)
		}
		h.exec("table create --audit-table trail", 0)
		h.rewriteResponse = func(header http.Header, body []byte) []byte {
			header.Del("X-Amz-Crc32")
			return bytes.Replace(body, []byte(`"Table":{`), []byte(`"Table":{"Replicas":[{"RegionName":"x"}],`), 1)
		}
		h.exec("table activate", 0)
		h.exec("table check", exitFailed)
		remove := h.server.Inject(awstest.FailBefore("BatchWriteItem", http.StatusBadRequest, "AccessDeniedException"))
		if code, _, _ := h.run("table activate --yes --reason down --audit-table trail"); code == 0 {
			t.Error("the region was switched without an audit entry")
		}
		remove()
		h.exec("table activate --yes --reason down --audit-table trail", 0)
		h.exec("table check", 0)
		h.exec("table activate --yes --json", 0)
		h.golden("activate")
	})
}
