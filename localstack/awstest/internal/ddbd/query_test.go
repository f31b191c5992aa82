package ddbd_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// newSortKeyHarness returns a harness with an extra table, "two", which has the partition key p (S) and the sort key s
// (N). The table has two indexes on s2 (S): "keys" projects only the keys, and "some" also projects x.
func newSortKeyHarness(t *testing.T) *harness {
	t.Helper()
	h := newHarness(t)
	h.must("CreateTable",
		`{'TableName':'two','BillingMode':'PROVISIONED',
		'ProvisionedThroughput':{'ReadCapacityUnits':1,'WriteCapacityUnits':1},
		'AttributeDefinitions':[{'AttributeName':'p','AttributeType':'S'},{'AttributeName':'s','AttributeType':'N'},
		{'AttributeName':'s2','AttributeType':'S'}],
		'KeySchema':[{'AttributeName':'p','KeyType':'HASH'},{'AttributeName':'s','KeyType':'RANGE'}],
		'GlobalSecondaryIndexes':[
			{'IndexName':'keys','KeySchema':[{'AttributeName':'s2','KeyType':'HASH'}],
			'Projection':{'ProjectionType':'KEYS_ONLY'},
			'ProvisionedThroughput':{'ReadCapacityUnits':1,'WriteCapacityUnits':1}},
			{'IndexName':'some','KeySchema':[{'AttributeName':'s2','KeyType':'HASH'}],
			'Projection':{'ProjectionType':'INCLUDE','NonKeyAttributes':['x']},
			'ProvisionedThroughput':{'ReadCapacityUnits':1,'WriteCapacityUnits':1}}]}`)
	for _, n := range []string{"-20", "-3", "0", "2", "9", "10", "100"} {
		h.must("PutItem",
			`{'TableName':'two','Item':{'p':{'S':'a'},'s':{'N':'`+n+`'},'s2':{'S':'i'},'x':{'S':'x'},'y':{'S':'y'}}}`)
		h.must("PutItem", `{'TableName':'two','Item':{'p':{'S':'b'},'s':{'N':'`+n+`'}}}`)
	}
	return h
}

// sortKeys returns the sort keys of the items in page, separated by spaces.
func sortKeys(page obj) string {
	var out []string
	for _, i := range page["Items"].([]any) {
		out = append(out, i.(obj)["s"].(obj)["N"].(string))
	}
	return strings.Join(out, " ")
}

func TestQueryRanges(t *testing.T) {
	t.Parallel()
	h := newSortKeyHarness(t)
	for _, tt := range []struct{ cond, values, want string }{
		{"p = :p", "", "-20 -3 0 2 9 10 100"},
		{"p = :p AND s = :x", `,':x':{'N':'9.0'}`, "9"},
		{"p = :p AND s < :x", `,':x':{'N':'9'}`, "-20 -3 0 2"},
		{"p = :p AND s <= :x", `,':x':{'N':'9'}`, "-20 -3 0 2 9"},
		{"p = :p AND s > :x", `,':x':{'N':'-3'}`, "0 2 9 10 100"},
		{"p = :p AND s >= :x", `,':x':{'N':'-3'}`, "-3 0 2 9 10 100"},
		{"p = :p AND s BETWEEN :x AND :y", `,':x':{'N':'-3'},':y':{'N':'10'}`, "-3 0 2 9 10"},
		{"p = :p AND s = :x", `,':x':{'N':'3'}`, ""},
	} {
		query := `{'TableName':'two','KeyConditionExpression':'` + tt.cond +
			`','ExpressionAttributeValues':{':p':{'S':'a'}` + tt.values + `}`
		if got := sortKeys(h.must("Query", query+`}`)); got != tt.want {
			t.Errorf("%s: got %q, want %q", tt.cond, got, tt.want)
		}
		back := strings.Fields(sortKeys(h.must("Query", query+`,'ScanIndexForward':false}`)))
		for i, j := 0, len(back)-1; i < j; i, j = i+1, j-1 {
			back[i], back[j] = back[j], back[i]
		}
		if got := strings.Join(back, " "); got != tt.want {
			t.Errorf("%s descending: got %q reversed, want %q", tt.cond, got, tt.want)
		}
	}
}

func TestQueryBeginsWith(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	h.must("CreateTable",
		`{'TableName':'txt','BillingMode':'PAY_PER_REQUEST',
		'AttributeDefinitions':[{'AttributeName':'p','AttributeType':'S'},{'AttributeName':'s','AttributeType':'B'}],
		'KeySchema':[{'AttributeName':'p','KeyType':'HASH'},{'AttributeName':'s','KeyType':'RANGE'}]}`)
	for _, b := range []string{"AQ==", "/w==", "/wE=", "//8=", "/g=="} {
		h.must("PutItem", `{'TableName':'txt','Item':{'p':{'S':'a'},'s':{'B':'`+b+`'}}}`)
	}
	for _, forward := range []string{"true", "false"} {
		out := h.must("Query",
			`{'TableName':'txt','Select':'COUNT','ScanIndexForward':`+forward+
				`,'KeyConditionExpression':'p = :p AND begins_with(s, `+
				`:x)','ExpressionAttributeValues':{':p':{'S':'a'},':x':{'B':'/w=='}}}`)
		h.same(out["Count"], `3`)
	}
}

// pages returns every page of results by following LastEvaluatedKey.
func (h *harness) pages(op, body string) (pages []obj) {
	h.Helper()
	start := ""
	for len(pages) < 100 {
		page := h.must(op, strings.Replace(body, "{", "{"+start, 1))
		pages = append(pages, page)
		last, more := page["LastEvaluatedKey"]
		if !more {
			return pages
		}
		start = `'ExclusiveStartKey':` + h.json(last) + `,`
	}
	h.Fatal("pagination did not finish within 100 pages")
	return nil
}

func TestQueryPaginates(t *testing.T) {
	t.Parallel()
	h := newSortKeyHarness(t)
	body := `{'TableName':'two','Limit':2,'KeyConditionExpression':'p = :p','FilterExpression':'#x = :x',` +
		`'ExpressionAttributeNames':{'#x':'x'},'ExpressionAttributeValues':{':p':{'S':'a'},':x':{'S':'x'}}`
	for _, forward := range []string{"true", "false"} {
		got := ""
		pages := h.pages("Query", body+`,'ScanIndexForward':`+forward+`}`)
		for _, p := range pages {
			got += sortKeys(p) + "|"
		}
		want := "-20 -3|0 2|9 10|100|"
		if forward == "false" {
			want = "100 10|9 2|0 -3|-20|"
		}
		if got != want {
			t.Errorf("forward %s: got %s, want %s", forward, got, want)
		}
	}
	none := h.must("Query", strings.Replace(body, `{'S':'x'}`, `{'S':'none'}`, 1)+`}`)
	h.same([]any{none["Count"], none["ScannedCount"], none["LastEvaluatedKey"] != nil}, `[0,2,true]`)
}

// A page that reaches its limit exactly at the last item still has a LastEvaluatedKey.
func TestLimitReachedAtLastItemYieldsEmptyFinalPage(t *testing.T) {
	t.Parallel()
	h := newSortKeyHarness(t)
	pages := h.pages("Query",
		`{'TableName':'two','Limit':7,'KeyConditionExpression':'p = :p','ExpressionAttributeValues':{':p':{'S':'a'}}}`)
	if len(pages) != 2 || sortKeys(pages[1]) != "" {
		t.Errorf("got %d pages, want a full page followed by an empty one", len(pages))
	}
}

func TestIndexProjections(t *testing.T) {
	t.Parallel()
	h := newSortKeyHarness(t)
	first := func(index, rest string) any {
		out := h.must("Query", `{'TableName':'two','IndexName':'`+index+
			`','Limit':1,'KeyConditionExpression':'s2 = :i','ExpressionAttributeValues':{':i':{'S':'i'}}`+rest+`}`)
		item := out["Items"].([]any)[0].(obj)
		delete(item, "s")
		return item
	}
	h.same(first("keys", ""), `{'p':{'S':'a'},'s2':{'S':'i'}}`)
	h.same(first("some", ""), `{'p':{'S':'a'},'s2':{'S':'i'},'x':{'S':'x'}}`)
	h.same(first("some", `,'ProjectionExpression':'x'`), `{'x':{'S':'x'}}`)
	for _, tt := range []struct{ rest, message string }{
		{`,'ProjectionExpression':'y'`, "Global secondary index some does not project [y]"},
		{`,'Select':'ALL_ATTRIBUTES'`, "because its projection type is not ALL"},
		{`,'ConsistentRead':true`, "Consistent reads are not supported on global secondary indexes"},
	} {
		h.rejected("Query",
			`{'TableName':'two','IndexName':'some','KeyConditionExpression':'s2 = :i',`+
				`'ExpressionAttributeValues':{':i':{'S':'i'}}`+tt.rest+`}`,
			"ValidationException", tt.message)
	}
}

func TestUpdateTableAddsIndex(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	h.must("PutItem", `{'Item':{'pk':{'S':'a'},'late':{'S':'L'}}}`)
	h.must("PutItem", `{'Item':{'pk':{'S':'b'},'late':{'N':'1'}}}`) // wrong type, so it will not be indexed
	h.must("UpdateTable",
		`{'AttributeDefinitions':[{'AttributeName':'late','AttributeType':'S'}],
		'GlobalSecondaryIndexUpdates':[{'Create':{'IndexName':'late',
		'KeySchema':[{'AttributeName':'late','KeyType':'HASH'}],'Projection':{'ProjectionType':'ALL'}}}]}`)
	h.same(h.must("Scan", `{'IndexName':'late','Select':'COUNT'}`)["Count"], `1`)
	h.rejected("PutItem", `{'Item':{'pk':{'S':'b'},'late':{'N':'1'}}}`,
		"ValidationException", "Type mismatch for Index Key late")
	// An item that predates the index may keep an attribute of the wrong type. Only new values are rejected.
	set := `{'Key':{'pk':{'S':'b'}},'UpdateExpression':'SET %s = :x','ExpressionAttributeValues':{':x':{'N':'2'}}}`
	h.must("UpdateItem", fmt.Sprintf(set, "x"))
	h.rejected("UpdateItem", fmt.Sprintf(set, "late"), "ValidationException", "Type mismatch for Index Key late")
	h.rejected("UpdateTable", `{'BillingMode':'PAY_PER_REQUEST'}`, "ValidationException", "not supported by awstest")
}

func TestQueryRejections(t *testing.T) {
	t.Parallel()
	h := newSortKeyHarness(t)
	base := `{'TableName':'two','KeyConditionExpression':'p = :p','ExpressionAttributeValues':{':p':{'S':'a'}}`
	for rest, message := range map[string]string{
		`,'Limit':0`:       "Member must have value greater than or equal to 1",
		`,'Select':'SOME'`: "Member must satisfy enum value set",
		`,'FilterExpression':'s = :p'`: "Filter Expression can only contain non-primary key " +
			"attributes: Primary key attribute: s",
		`,'ExclusiveStartKey':{'p':{'S':'a'}}`:               "The provided starting key is invalid",
		`,'ExclusiveStartKey':{'p':{'S':'z'},'s':{'N':'1'}}`: "The provided starting key is outside query boundaries",
		`,'IndexName':'nope'`:                                "The table does not have the specified index: nope",
		`,'ExpressionAttributeNames':{'#u':'u'}`: "Value provided in ExpressionAttributeNames unused in " +
			"expressions: keys: {#u}",
	} {
		h.rejected("Query", base+rest+`}`, "ValidationException", message)
	}
	h.rejected("Query", `{'TableName':'two'}`, "ValidationException",
		"Either the KeyConditions or KeyConditionExpression parameter must be specified")
	h.rejected("GetItem",
		`{'TableName':'two','Key':{'p':{'S':'a'},'s':{'N':'1'}},'ExpressionAttributeNames':{'#u':'u'}}`,
		"ValidationException", "ExpressionAttributeNames can only be specified when using expressions")
	h.rejected("UpdateItem",
		`{'TableName':'two','Key':{'p':{'S':'a'},'s':{'N':'1'}},'ExpressionAttributeValues':{':u':{'S':'u'}}}`,
		"ValidationException",
		"ExpressionAttributeValues can only be specified when using expressions: "+
			"UpdateExpression and ConditionExpression are null")
}

// An eventually consistent read returns data that is stale by the configured lag. A strongly consistent read always
// returns current data.
func TestStaleReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t)
		h.srv.SetReadLag(500 * time.Millisecond)
		get := func(consistent string) any {
			return h.must("GetItem", `{'ConsistentRead':`+consistent+`,'Key':{'pk':{'S':'a'}}}`)["Item"]
		}
		count := func() any {
			return h.must("Query",
				`{'IndexName':'gsi1','Select':'COUNT','KeyConditionExpression':'gpk = :g',`+
					`'ExpressionAttributeValues':{':g':{'S':'G'}}}`)["Count"]
		}
		put := func(n int) {
			h.must("PutItem",
				fmt.Sprintf(`{'Item':{'pk':{'S':'a'},'gpk':{'S':'G'},'gsk':{'N':'1'},'n':{'N':'%d'}}}`, n))
		}
		put(1)
		if get("false") != nil || get("true") == nil {
			t.Error("a fresh item must be absent from a stale read and present in a consistent one")
		}
		h.same(count(), `0`)
		time.Sleep(300 * time.Millisecond)
		put(2)
		time.Sleep(300 * time.Millisecond)
		h.same(get("false").(obj)["n"], `{'N':'1'}`)
		h.same(get("true").(obj)["n"], `{'N':'2'}`)
		h.same(count(), `1`)
		h.must("DeleteItem", `{'Key':{'pk':{'S':'a'}}}`)
		h.same(get("false").(obj)["n"], `{'N':'1'}`)
		time.Sleep(time.Second)
		if get("false") != nil {
			t.Error("the deleted item is still returned after the read lag elapsed")
		}
	})
}
