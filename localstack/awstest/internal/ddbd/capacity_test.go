package ddbd_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/localstack/awstest/internal/ddbd"
)

func TestConsumedCapacity(t *testing.T) {
	t.Parallel()
	big := strings.Repeat("x", 2500)
	tests := []struct {
		name, op, body string
		want           string
	}{
		{"put rounds up to 1 KB", "PutItem", `{'Item':{'pk':{'S':'a'},'d':{'S':'` + big + `'}}`, `{'CapacityUnits':3}`},
		{
			"put of a smaller item is billed at the old size", "PutItem",
			`{'Item':{'pk':{'S':'big'}}`, `{'CapacityUnits':3}`,
		},
		{"delete is billed at the old size", "DeleteItem", `{'Key':{'pk':{'S':'big'}}`, `{'CapacityUnits':3}`},
		{"delete of missing item", "DeleteItem", `{'Key':{'pk':{'S':'none'}}`, `{'CapacityUnits':1}`},
		{"consistent read", "GetItem", `{'ConsistentRead':true,'Key':{'pk':{'S':'big'}}`, `{'CapacityUnits':1}`},
		{"eventually consistent read", "GetItem", `{'Key':{'pk':{'S':'big'}}`, `{'CapacityUnits':0.5}`},
		{"read of missing item", "GetItem", `{'ConsistentRead':true,'Key':{'pk':{'S':'none'}}`, `{'CapacityUnits':1}`},
		{
			"new index entry", "PutItem", `{'Item':{'pk':{'S':'a'},'gpk':{'S':'G'},'gsk':{'N':'1'}}`,
			`{'CapacityUnits':2,'GSI':1}`,
		},
		{
			"index entry unchanged", "PutItem",
			`{'Item':{'pk':{'S':'in'},'gpk':{'S':'G'},'gsk':{'N':'1'}}`, `{'CapacityUnits':1}`,
		},
		{
			"index entry changed", "UpdateItem",
			`{'Key':{'pk':{'S':'in'}},'UpdateExpression':'SET x = :x','ExpressionAttributeValues':{':x':{'N':'2'}}`,
			`{'CapacityUnits':2,'GSI':1}`,
		},
		{
			"index key changed", "UpdateItem",
			`{'Key':{'pk':{'S':'in'}},'UpdateExpression':'SET gsk = :x','ExpressionAttributeValues':{':x':{'N':'2'}}`,
			`{'CapacityUnits':3,'GSI':2}`,
		},
		{
			"index entry removed", "UpdateItem", `{'Key':{'pk':{'S':'in'}},'UpdateExpression':'REMOVE gsk'`,
			`{'CapacityUnits':2,'GSI':1}`,
		},
		{
			"query", "Query",
			`{'IndexName':'gsi1','KeyConditionExpression':'gpk = :g','ExpressionAttributeValues':{':g':{'S':'G'}}`,
			`{'CapacityUnits':0.5,'GSI':0.5}`,
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			h := newHarness(t)
			h.must("PutItem", `{'Item':{'pk':{'S':'big'},'d':{'S':'`+big+`'}}}`)
			h.must("PutItem", `{'Item':{'pk':{'S':'in'},'gpk':{'S':'G'},'gsk':{'N':'1'}}}`)
			got := h.must(tt.op, tt.body+`,'ReturnConsumedCapacity':'INDEXES'}`)["ConsumedCapacity"].(obj)
			flat := obj{"CapacityUnits": got["CapacityUnits"]}
			if gsi, ok := got["GlobalSecondaryIndexes"]; ok {
				flat["GSI"] = gsi.(obj)["gsi1"].(obj)["CapacityUnits"]
			}
			h.same(flat, tt.want)
		})
	}
}

// AWS charges for a failed conditional write, even though the response does not report the consumed capacity.
func TestRejectedWritesAreBilled(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	h.must("PutItem", fmt.Sprintf(`{'Item':{'pk':{'S':'c'},'d':{'S':'%s'}}}`, strings.Repeat("x", 2500)))
	before := h.srv.Usage("ttt")
	h.rejected("PutItem", `{'Item':{'pk':{'S':'c'}},'ConditionExpression':'attribute_not_exists(pk)'}`,
		"ConditionalCheckFailedException", "")
	if got := h.srv.Usage("ttt").Write - before.Write; got != 3 {
		t.Errorf("rejected put: billed %v units, want 3 for the stored 2.5 KB", got)
	}
	before = h.srv.Usage("ttt")
	h.rejected("TransactWriteItems",
		`{'TransactItems':[{'Delete':{'TableName':'ttt','Key':{'pk':{'S':'none'}},`+
			`'ConditionExpression':'attribute_exists(pk)'}}]}`, "TransactionCanceledException", "")
	if got := h.srv.Usage("ttt").Write - before.Write; got != 2 {
		t.Errorf("canceled transaction: billed %v units, want 2", got)
	}
	if got := h.srv.Usage("nope"); got != (ddbd.CapacityUsage{}) {
		t.Errorf("usage of a nonexistent table: got %+v, want zero", got)
	}
}
