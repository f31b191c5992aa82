package iamtest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/localstack/awstest"
)

// A Policy lists the allowed IAM actions for each resource. Tests derive one from the AWS calls that the code really
// makes, and compare it with the Terraform module's, so that the module grants neither too little nor too much.
type Policy map[TerraformResourceName][]string

// A TerraformResourceName is the name of a resource in the Terraform module.
type TerraformResourceName string

// The resources that a call can touch.
const (
	Table       TerraformResourceName = "table"
	Index       TerraformResourceName = "index"
	Audit       TerraformResourceName = "audit"
	Queue       TerraformResourceName = "queue"
	DeadLetters TerraformResourceName = "dead_letters"
	Others      TerraformResourceName = "" // the application's resources, which need their own policy
)

func (p Policy) allow(on TerraformResourceName, action string) {
	if on != Others && !slices.Contains(p[on], action) {
		p[on] = append(p[on], action)
		slices.Sort(p[on])
	}
}

// RequiredPolicy returns the minimal policy that allows the given calls. The map translates table and queue names to
// Terraform resource names.
func RequiredPolicy(calls []awstest.Call, named map[string]TerraformResourceName) (Policy, error) {
	p := make(Policy)
	for _, c := range calls {
		uses, err := permissionsForCall(c)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", c.Operation, err)
		}
		for _, u := range uses {
			on, known := named[u.name]
			if !known {
				return nil, fmt.Errorf("%s was called on unknown resource %q", c.Operation, u.name)
			}
			if u.index && on == Table {
				on = Index
			}
			p.allow(on, c.Service+":"+u.action)
		}
	}
	return p, nil
}

// A permission is one IAM action on one table or queue. A single call may require several.
type permission struct {
	action, name string
	index        bool
}

func permissionsForCall(c awstest.Call) ([]permission, error) {
	var in struct {
		QueueUrl, QueueName, TableName, IndexName string
		TransactItems                             []map[string]struct{ TableName string }
		RequestItems                              map[string]json.RawMessage
	}
	if err := c.Decode(&in); err != nil {
		return nil, err
	}
	var uses []permission
	switch {
	case c.Service == "sqs":
		// SQS batch calls have no IAM actions of their own and are authorized by the single-message actions.
		// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/sqs-batch-api-actions.html
		uses = append(uses, permission{
			action: strings.TrimSuffix(c.Operation, "Batch"), name: path.Base(in.QueueUrl + in.QueueName),
		})
	case in.TableName != "":
		uses = append(uses, permission{action: c.Operation, name: in.TableName, index: in.IndexName != ""})
	}
	for _, item := range in.TransactItems {
		for kind, of := range item {
			uses = append(uses, permission{action: transactionPermissions(kind), name: of.TableName})
		}
	}
	for table := range in.RequestItems {
		uses = append(uses, permission{action: c.Operation, name: table})
	}
	if len(uses) == 0 {
		return nil, fmt.Errorf("request does not specify a table or queue: %s", c.Body)
	}
	return uses, nil
}

// transactionPermissions returns the IAM action required by a transaction item of the given kind. DynamoDB authorizes
// each item separately rather than the transaction as a whole.
// https://docs.aws.amazon.com/amazondynamodb/latest/developerguide/transaction-apis-iam.html
func transactionPermissions(kind string) string {
	if kind == "ConditionCheck" {
		return "ConditionCheckItem"
	}
	return kind + "Item"
}

// WantExactPolicy fails the test unless the role's policy allows exactly the actions that the given calls need. If
// rewrite is true, it regenerates the policy file first.
func WantExactPolicy(
	t *testing.T, role string, calls []awstest.Call, named map[string]TerraformResourceName, rewrite bool,
) {
	t.Helper()
	policy, err := RequiredPolicy(calls, named)
	if err != nil {
		t.Fatal(err)
	}
	want, err := json.MarshalIndent(policy, "", "  ")
	if err != nil {
		t.Fatal(err)
	}
	want = append(want, '\n')
	file := "policies/" + role + ".json"
	if rewrite {
		if err := os.WriteFile(filepath.Join(terraformModulePath(), file), want, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	got, err := fs.ReadFile(os.DirFS(terraformModulePath()), file)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(got, want) {
		t.Errorf("%s does not match the calls made by the %s role "+
			"(run make golden and explain the change in docs/deploying.md): got\n%swant\n%s", file, role, got, want)
	}
}
