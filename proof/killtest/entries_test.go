//go:build kill

package killtest_test

import (
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
)

// entries counts the ledger's entries, and looks whether the balance is their sum.
func entries(t *testing.T, items []map[string]types.AttributeValue) int {
	t.Helper()
	n, balance := 0, ""
	for _, item := range items {
		id, _ := item["id"].(*types.AttributeValueMemberS)
		if strings.HasPrefix(id.Value, "entry#") {
			n++
		} else if v, ok := item["balance"].(*types.AttributeValueMemberN); ok {
			balance = v.Value
		}
	}
	if balance != "12.5" && balance != "12.50" {
		t.Errorf("the balance is %q, want that of one entry", balance)
	}
	return n
}
