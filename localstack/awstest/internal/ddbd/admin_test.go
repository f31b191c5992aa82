package ddbd_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

func TestTableLifecycle(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	table := h.must("DescribeTable", `{}`)["Table"].(obj)
	h.same([]any{
		table["TableStatus"], table["BillingModeSummary"].(obj)["BillingMode"],
		table["GlobalSecondaryIndexes"].([]any)[0].(obj)["IndexStatus"],
	},
		`['ACTIVE','PAY_PER_REQUEST','ACTIVE']`)
	h.same(table["TableArn"], `'arn:aws:dynamodb:us-east-1:000000000000:table/ttt'`)
	h.must("DescribeTable", `{'TableName':'arn:aws:dynamodb:us-east-1:000000000000:table/ttt'}`)
	h.must("PutItem", `{'Item':{'pk':{'S':'a'}}}`)
	h.same(h.must("DescribeTable", `{}`)["Table"].(obj)["ItemCount"], `1`)
	h.rejected("CreateTable",
		`{'TableName':'ttt','BillingMode':'PAY_PER_REQUEST',
		'AttributeDefinitions':[{'AttributeName':'pk','AttributeType':'S'}],
		'KeySchema':[{'AttributeName':'pk','KeyType':'HASH'}]}`, "ResourceInUseException", "Table already exists: ttt")
	h.must("DeleteTable", `{}`)
	h.rejected("DescribeTable", `{}`, "ResourceNotFoundException", "Requested resource not found: Table: ttt not found")
	h.must("CreateTable",
		`{'TableName':'ttt','BillingMode':'PAY_PER_REQUEST','DeletionProtectionEnabled':true,
		'AttributeDefinitions':[{'AttributeName':'pk','AttributeType':'S'}],
		'KeySchema':[{'AttributeName':'pk','KeyType':'HASH'}]}`)
	h.rejected("DeleteTable", `{}`, "ValidationException", "protected against deletion")
}

func TestCreateTableRejections(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	for _, tt := range []struct{ rest, message string }{
		{`'TableName':'a'`, "TableName must be at least 3 characters long"},
		{`'TableName':'a b c'`, "Member must satisfy regular expression pattern: [a-zA-Z0-9_.-]+"},
		{
			`'TableName':'abc','BillingMode':'FREE'`,
			"Member must satisfy enum value set: [PROVISIONED, PAY_PER_REQUEST]",
		},
		{
			`'TableName':'abc'`,
			"ReadCapacityUnits and WriteCapacityUnits must both be specified when BillingMode is PROVISIONED",
		},
		{
			`'TableName':'abc','BillingMode':'PAY_PER_REQUEST','ProvisionedThroughput':{'ReadCapacityUnits':1,` +
				`'WriteCapacityUnits':1}`,
			"Neither ReadCapacityUnits nor WriteCapacityUnits can be specified",
		},
		{
			`'TableName':'abc','BillingMode':'PAY_PER_REQUEST','KeySchema':[{'AttributeName':'pk','KeyType':'HASH'}]`,
			"Some index key attributes are not defined in AttributeDefinitions. Keys: [pk], AttributeDefinitions: []",
		},
		{
			`'TableName':'abc','BillingMode':'PAY_PER_REQUEST','KeySchema':[{'AttributeName':'pk','KeyType':'HASH'}],` +
				`'AttributeDefinitions':[{'AttributeName':'pk','AttributeType':'S'},` +
				`{'AttributeName':'x','AttributeType':'S'}]`,
			"does not exactly match number of attributes defined",
		},
		{
			`'TableName':'abc','BillingMode':'PAY_PER_REQUEST','LocalSecondaryIndexes':[]`,
			"LocalSecondaryIndexes is not supported by awstest",
		},
	} {
		h.rejected("CreateTable", `{`+tt.rest+`}`, "ValidationException", tt.message)
	}
}

func TestListTablesPaginates(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	for i := range 4 {
		h.must("CreateTable",
			fmt.Sprintf(
				`{'TableName':'list%d','BillingMode':'PAY_PER_REQUEST',
				'AttributeDefinitions':[{'AttributeName':'pk','AttributeType':'S'}],
			'KeySchema':[{'AttributeName':'pk','KeyType':'HASH'}]}`, i))
	}
	h.same(h.must("ListTables", `{'Limit':3}`),
		`{'LastEvaluatedTableName':'list2','TableNames':['list0','list1','list2']}`)
	h.same(h.must("ListTables", `{'Limit':3,'ExclusiveStartTableName':'list2'}`), `{'TableNames':['list3','ttt']}`)
	h.rejected("ListTables", `{'Limit':101}`, "ValidationException", "Member must have value less than or equal to 100")
}

func TestUpdateAndDescribeTimeToLive(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	set := func(attribute string, on bool) string {
		return fmt.Sprintf(`{'TimeToLiveSpecification':{'AttributeName':'%s','Enabled':%t}}`, attribute, on)
	}
	h.same(h.must("DescribeTimeToLive", `{}`), `{'TimeToLiveDescription':{'TimeToLiveStatus':'DISABLED'}}`)
	h.rejected("UpdateTimeToLive", set("a", false), "ValidationException", "already disabled")
	h.rejected("UpdateTimeToLive", set("", true), "ValidationException", "attributeName")
	h.rejected("UpdateTimeToLive", `{}`, "ValidationException", "timeToLiveSpecification")
	h.same(h.must("UpdateTimeToLive", set("a", true)),
		`{'TimeToLiveSpecification':{'AttributeName':'a','Enabled':true}}`)
	h.rejected("UpdateTimeToLive", set("b", true), "ValidationException", "current AttributeName is a")
	h.rejected("UpdateTimeToLive", set("b", false), "ValidationException", "current AttributeName is a")
	h.must("UpdateTimeToLive", set("a", false))
	h.same(h.must("DescribeTimeToLive", `{}`), `{'TimeToLiveDescription':{'TimeToLiveStatus':'DISABLED'}}`)
	h.rejected("DescribeTimeToLive", `{'TableName':'nope'}`, "ResourceNotFoundException", "nope")
}

// DynamoDB can take days to delete an expired item, and reads return the item until then.
func TestExpiredItemsStayReadable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t)
		h.must("UpdateTimeToLive", `{'TimeToLiveSpecification':{'AttributeName':'expires_at','Enabled':true}}`)
		h.same(h.must("DescribeTimeToLive", `{}`),
			`{'TimeToLiveDescription':{'AttributeName':'expires_at','TimeToLiveStatus':'ENABLED'}}`)
		h.rejected("UpdateTimeToLive", `{'TimeToLiveSpecification':{'AttributeName':'expires_at','Enabled':true}}`,
			"ValidationException", "TimeToLive is already enabled")
		put := func(pk string, expires time.Time, kind string) {
			h.must("PutItem",
				fmt.Sprintf(`{'Item':{'pk':{'S':'%s'},'expires_at':{'%s':'%d'}}}`, pk, kind, expires.Unix()))
		}
		now := time.Now()
		put("old", now.Add(time.Second), "N")
		put("text", now.Add(time.Second), "S")
		put("ancient", now.AddDate(-6, 0, 0), "N")
		put("later", now.Add(time.Hour), "N")
		time.Sleep(time.Minute)
		if h.item("old") == nil {
			t.Error("the expired item is gone before DeleteExpired")
		}
		if n := h.srv.DeleteExpired(time.Now()); n != 1 {
			t.Errorf("DeleteExpired deleted %d items, want 1", n)
		}
		if h.item("old") != nil {
			t.Error("DeleteExpired did not delete the expired item")
		}
		for _, pk := range []string{"text", "ancient", "later"} {
			if h.item(pk) == nil {
				t.Errorf("DeleteExpired wrongly deleted item %s", pk)
			}
		}
	})
}
