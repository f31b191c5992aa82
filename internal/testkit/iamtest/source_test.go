package iamtest_test

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/internal/testkit/iamtest"
)

// exemptCalls lists the calls that are deliberately absent from every policy. Table setup requires more privileges than
// any role has, and a transaction is authorized by the permissions for its individual writes.
var exemptCalls = []string{"CreateTable", "UpdateTable", "UpdateTimeToLive", "TransactWriteItems"}

// The scenario tests can miss AWS calls that are rarely made, so this test searches the source code for calls and
// checks that at least one role's policy allows each of them.
func TestEveryAWSCallInSourceIsAllowedByAPolicy(t *testing.T) {
	t.Parallel()
	if *rewrite {
		t.Skip("the policies are being regenerated")
	}
	page, err := os.ReadFile("../../../docs/deploying.md")
	if err != nil {
		t.Fatal(err)
	}
	var allowed []string
	for _, role := range []string{"worker", "reconciler", "operator"} {
		var p iamtest.Policy
		iamtest.ReadTerraformJSON(t, "policies/"+role+".json", &p)
		for _, actions := range p {
			allowed = append(allowed, actions...)
		}
	}
	for _, action := range allowed {
		if _, name, _ := strings.Cut(action, ":"); !strings.Contains(string(page), "`"+name+"`") {
			t.Errorf("docs/deploying.md does not explain why %s is needed", action)
		}
	}
	calls, found := regexp.MustCompile(`\bclient\.([A-Z]\w+)\(ctx, `), 0
	for folder, service := range map[string]string{"store/dynamo": "dynamodb:", "adapters/sqs": "sqs:"} {
		files, err := filepath.Glob(filepath.Join("../../..", folder, "*.go"))
		if err != nil {
			t.Fatal(err)
		}
		for _, file := range files {
			if strings.HasSuffix(file, "_test.go") {
				continue
			}
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			for _, m := range calls.FindAllStringSubmatch(string(text), -1) {
				found++
				action := service + strings.TrimSuffix(m[1], "Batch")
				if !slices.Contains(exemptCalls, m[1]) && !slices.Contains(allowed, action) {
					t.Errorf("%s calls %s, but no policy allows %s", file, m[1], action)
				}
			}
		}
	}
	if found < 15 {
		t.Errorf("only %d calls were found in the source", found)
	}
}
