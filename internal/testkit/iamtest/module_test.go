package iamtest_test

import (
	"io/fs"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/internal/testkit/iamtest"
	"github.com/claimonce/claimonce/internal/testkit/testdiff"
)

// A tableFile holds the contents of table_settings.json, from which Terraform creates the table.
type tableFile struct {
	BillingMode string            `json:"billing_mode"`
	Attributes  map[string]string `json:"attributes"`
	HashKey     string            `json:"hash_key"`
	Index       indexFile         `json:"index"`
	TTL         string            `json:"ttl"`
}

type indexFile struct {
	Name       string `json:"name"`
	HashKey    string `json:"hash_key"`
	RangeKey   string `json:"range_key"`
	Projection string `json:"projection_type"`
}

func TestTerraformAndSetupCreateIdenticalTables(t *testing.T) {
	withHarness(t, func(h *harness) {
		out, err := h.tables.DescribeTable(h.Context(), &dynamodb.DescribeTableInput{TableName: aws.String(table)})
		if err != nil {
			h.Fatal(err)
		}
		ttl, err := h.tables.DescribeTimeToLive(h.Context(),
			&dynamodb.DescribeTimeToLiveInput{TableName: aws.String(table)})
		if err != nil {
			h.Fatal(err)
		}
		made := out.Table
		if len(made.GlobalSecondaryIndexes) != 1 || len(made.LocalSecondaryIndexes) != 0 {
			h.Fatalf("the table has %d global and %d local indexes, but Terraform creates only one global index",
				len(made.GlobalSecondaryIndexes), len(made.LocalSecondaryIndexes))
		}
		index := made.GlobalSecondaryIndexes[0]
		want := tableFile{
			BillingMode: string(made.BillingModeSummary.BillingMode),
			Attributes:  map[string]string{}, HashKey: keyOf(h, made.KeySchema, "HASH", 1),
			Index: indexFile{
				*index.IndexName, keyOf(h, index.KeySchema, "HASH", 2),
				keyOf(h, index.KeySchema, "RANGE", 2), string(index.Projection.ProjectionType),
			},
			TTL: aws.ToString(ttl.TimeToLiveDescription.AttributeName),
		}
		for _, d := range made.AttributeDefinitions {
			want.Attributes[*d.AttributeName] = string(d.AttributeType)
		}
		var got tableFile
		iamtest.ReadTerraformJSON(h.T, "table_settings.json", &got)
		if diff := testdiff.Diff(got, want); diff != "" {
			h.Errorf("table_settings.json differs from the table that Setup creates %s", diff)
		}
	})
}

func keyOf(h *harness, schema []types.KeySchemaElement, kind types.KeyType, keys int) string {
	h.Helper()
	if len(schema) != keys {
		h.Fatalf("got %d key attributes, want %d as in the Terraform module", len(schema), keys)
	}
	for _, k := range schema {
		if k.KeyType == kind {
			return *k.AttributeName
		}
	}
	return ""
}

var variable = regexp.MustCompile(`(?s)variable "(\w+)" \{(.*?)\n\}`)

// Terraform reports undeclared variables, but not variables that are unused or lack a description.
func TestVariablesAreUsedAndDescribed(t *testing.T) {
	t.Parallel()
	module := os.DirFS("../../../ops/deploy/terraform")
	files, err := fs.Glob(module, "*.tf")
	if err != nil {
		t.Fatal(err)
	}
	var all strings.Builder
	for _, file := range files {
		text, err := fs.ReadFile(module, file)
		if err != nil {
			t.Fatal(err)
		}
		all.Write(text)
	}
	found := variable.FindAllStringSubmatch(all.String(), -1)
	if len(found) == 0 {
		t.Error("found no variables in the Terraform module")
	}
	for _, v := range found {
		if !regexp.MustCompile(`\bvar\.` + v[1] + `\b`).MatchString(all.String()) {
			t.Errorf("variable %s is unused", v[1])
		}
		if !strings.Contains(v[2], "description") {
			t.Errorf("%s has no description", v[1])
		}
	}
}
