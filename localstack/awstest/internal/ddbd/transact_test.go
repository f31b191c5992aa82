package ddbd_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestTransactionTokenDeduplicatesForTenMinutes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t)
		add := func(token string, n int) string {
			return fmt.Sprintf(
				`{'ClientRequestToken':'%s','TransactItems':[{'Update':{'TableName':'ttt','Key':{'pk':{'S':'c'}},`+
					`'UpdateExpression':'ADD n :n','ExpressionAttributeValues':{':n':{'N':'%d'}}}}]}`, token, n)
		}
		for range 3 {
			h.must("TransactWriteItems", add("tok", 1))
		}
		h.same(h.item("c").(obj)["n"], `{'N':'1'}`)
		h.rejected("TransactWriteItems", add("tok", 2), "IdempotentParameterMismatchException", "")
		h.must("TransactWriteItems", add("other", 1))
		time.Sleep(10*time.Minute - time.Second)
		h.must("TransactWriteItems", add("tok", 1))
		h.same(h.item("c").(obj)["n"], `{'N':'2'}`)
		time.Sleep(time.Second)
		h.must("TransactWriteItems", add("tok", 1))
		h.same(h.item("c").(obj)["n"], `{'N':'3'}`)
	})
}

// A canceled transaction has no effect, so a retry with the same token must run rather than be deduplicated.
func TestCanceledTransactionReleasesToken(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	body := `{'ClientRequestToken':'tok','TransactItems':[{'Update':{'TableName':'ttt','Key':{'pk':{'S':'c'}},` +
		`'UpdateExpression':'SET n = :n','ConditionExpression':'attribute_exists(pk)',` +
		`'ExpressionAttributeValues':{':n':{'N':'1'}}}}]}`
	h.rejected("TransactWriteItems", body, "TransactionCanceledException", "[ConditionalCheckFailed]")
	h.must("PutItem", `{'Item':{'pk':{'S':'c'}}}`)
	h.must("TransactWriteItems", body)
	h.same(h.item("c").(obj)["n"], `{'N':'1'}`)
}

func TestTransactionRejections(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	h.must("PutItem", `{'Item':{'pk':{'S':'s'},'a':{'S':'x'}}}`)
	put := `{'Put':{'TableName':'ttt','Item':{'pk':{'S':'p'}}}}`
	large := strings.Repeat("x", 400<<10)
	many := make([]string, 101)
	for i := range many {
		many[i] = strings.Replace(put, `'p'`, fmt.Sprintf(`'p%d'`, i), 1)
	}
	for _, tt := range []struct{ items, code, message string }{
		{"", "ValidationException", "Member must have length greater than or equal to 1"},
		{strings.Join(many, ","), "ValidationException", "Member must have length less than or equal to 100"},
		{
			put + `,{'Delete':{'TableName':'ttt','Key':{'pk':{'S':'p'}}}}`, "ValidationException",
			"Transaction request cannot include multiple operations on one item",
		},
		{`{}`, "ValidationException", "TransactItems can only contain one of Check, Put, Update or Delete"},
		{`{'ConditionCheck':{'TableName':'ttt','Key':{'pk':{'S':'p'}}}}`, "ValidationException", "conditionExpression"},
		{`{'Put':{'TableName':'nope','Item':{'pk':{'S':'p'}}}}`, "ResourceNotFoundException", ""},
		{
			put +
				`,{'Update':{'TableName':'ttt','Key':{'pk':{'S':'s'}},` +
				`'UpdateExpression':'ADD a :n','ExpressionAttributeValues':{':n':{'N':'1'}}}}`,
			"TransactionCanceledException", "[None, ValidationError]",
		},
		{
			put + `,{'Delete':{'TableName':'ttt','Key':{'other':{'S':'s'}}}}`,
			"TransactionCanceledException", "[None, ValidationError]",
		},
		// Errors that are evident from the request alone cause a ValidationException rather than a cancellation.
		{
			put + `,{'Put':{'TableName':'ttt','Item':{'pk':{'S':'s'},'a':{'S':'` + large + `'}}}}`,
			"ValidationException", "Item size has exceeded the maximum allowed size",
		},
		{
			put + `,{'Put':{'TableName':'ttt','Item':{'pk':{'S':''}}}}`,
			"ValidationException", "cannot contain an empty string value. Key: pk",
		},
		{
			put + `,{'Delete':{'TableName':'ttt','Key':{'pk':{'S':''}}}}`,
			"ValidationException", "cannot contain an empty string value. Key: pk",
		},
		{
			put +
				`,{'Update':{'TableName':'ttt','Key':{'pk':{'S':'s'}},` +
				`'UpdateExpression':'SET a = :v','ExpressionAttributeValues':{':v':{'S':'` + large + `'}}}}`,
			"TransactionCanceledException", "[None, ValidationError]",
		},
		// Schema mismatches are detected before any condition is evaluated, and only the first one is reported.
		{
			`{'Delete':{'TableName':'ttt','Key':{'pk':{'N':'7'}}}},
			{'Delete':{'TableName':'ttt','Key':{'pk':{'N':'8'}}}},
			{'Put':{'TableName':'ttt','Item':{'pk':{'S':'p'}},'ConditionExpression':'attribute_exists(pk)'}}`,
			"TransactionCanceledException", "[ValidationError, None, None]",
		},
		{
			`{'Put':{'TableName':'ttt','Item':{'pk':{'S':'p'}},'ConditionExpression':'attribute_exists(#x)'}}`,
			"ValidationException", "#x",
		},
	} {
		h.rejected("TransactWriteItems", `{'TransactItems':[`+tt.items+`]}`, tt.code, tt.message)
	}
	if h.item("p") != nil {
		t.Error("a rejected transaction wrote an item")
	}
}

// The 4 MB limit applies to the request payload, so a small request may delete more than 4 MB of data.
func TestTransactionPayloadLimit(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	long := strings.Repeat("x", 100_000)
	var puts, deletes []string
	for i := range 50 {
		puts = append(puts,
			fmt.Sprintf(`{'Put':{'TableName':'ttt','Item':{'pk':{'S':'p%d'},'d':{'S':'%s'}}}}`, i, long))
		deletes = append(deletes, fmt.Sprintf(`{'Delete':{'TableName':'ttt','Key':{'pk':{'S':'p%d'}}}}`, i))
	}
	tx := func(items []string) string { return `{'TransactItems':[` + strings.Join(items, ",") + `]}` }
	h.rejected("TransactWriteItems", tx(puts), "ValidationException",
		"Transaction payload size cannot exceed 4194304 bytes")
	h.must("TransactWriteItems", tx(puts[:30]))
	h.must("TransactWriteItems", tx(puts[30:]))
	h.must("TransactWriteItems", tx(deletes))
	h.same(h.must("Scan", `{'Select':'COUNT'}`)["Count"], `0`)
}
