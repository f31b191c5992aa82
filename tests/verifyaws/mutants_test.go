package main

import (
	"errors"
	"net/http"
	"slices"
	"testing"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

// mutant describes a simulated server bug and lists the checks that must detect it.
type mutant struct {
	what string
	breaker
	checks []string
}

func mutants() []mutant {
	return slices.Concat(tableMutants(), messageMutants(), queueMutants(), bulkMutants())
}

func tableMutants() []mutant {
	return []mutant{
		{
			"conditions are ignored",
			omit("PutItem", "ConditionExpression", "ExpressionAttributeValues", "ExpressionAttributeNames"),
			[]string{
				"one-claim-wins", "failed-condition-writes-nothing", "failed-condition-returns-item",
				"absent-brings-none",
				"missing-is-false", "numeric-order", "claim-condition", "repeat-meets-itself", "date-header",
			},
		},
		{
			"rejections are reported as successes", accepting("PutItem", nil),
			[]string{"failed-condition-writes-nothing", "one-claim-wins", "item-too-large", "long-ids"},
		},
		{
			"a failed condition returns no item",
			rejectingWith("PutItem", func(out object, _ http.Header) { delete(out, "Item") }),
			[]string{"failed-condition-returns-item", "repeat-meets-itself"},
		},
		{
			"a failed condition returns a nonexistent item",
			rejectingWith("PutItem", func(out object, _ http.Header) { out["Item"] = object{"id": object{"S": "x"}} }),
			[]string{"absent-brings-none"},
		},
		{
			"reads are stale", onSuccess("GetItem", func(out object) { attributesOf(out)["n"] = object{"N": "0"} }),
			[]string{"consistent-read"},
		},
		{"reads return nonexistent items", onSuccess("GetItem", func(out object) {
			out["Item"] = object{"id": object{"S": "x"}, "more": object{"S": "x"}, "v": object{"S": "x"}}
		}), []string{
			"absent-reads-empty", "put-replaces", "exact-numbers", "exact-texts", "all-or-nothing",
		}},
		{
			"reads find nothing", onSuccess("GetItem", func(out object) { delete(out, "Item") }),
			[]string{"expired-is-there", "empty-values", "consistent-read"},
		},
		{
			"responses have no date",
			breaker{
				call: "PutItem", onResponse: func(status int, _ object, h http.Header) int {
					h.Del("Date")
					return status
				},
			},
			[]string{"date-header"},
		},
		{
			"responses come from a cache",
			breaker{
				call:       "PutItem",
				onResponse: func(status int, _ object, h http.Header) int { h.Set("Age", "1"); return status },
			},
			[]string{"date-header"},
		},
		{"valid puts fail", breaker{call: "PutItem", onResponse: invalid}, []string{"item-of-400k", "long-ids"}},
		{
			"the error message is different",
			rejectingWith("PutItem", func(out object, _ http.Header) { out["message"] = "too big" }),
			[]string{"item-too-large"},
		},
		{"every write costs one unit", onSuccess("PutItem", func(out object) {
			if c, ok := out["ConsumedCapacity"].(object); ok {
				c["CapacityUnits"] = 1.0
			}
		}), []string{"units-by-kilobyte", "nested-sizes"}},
		{
			"DescribeTable omits the billing mode",
			onSuccess("DescribeTable", func(out object) { delete(out["Table"].(object), "BillingModeSummary") }),
			[]string{"table-as-created"},
		},
		{
			"a table can be created twice",
			accepting("CreateTable", object{"TableDescription": object{}}),
			[]string{"create-twice"},
		},
		{"a missing table has the wrong code", withCode("PutItem", "ValidationException"), []string{"missing-table"}},
		{
			"TTL is always reported as disabled",
			onSuccess("DescribeTimeToLive", func(out object) {
				out["TimeToLiveDescription"] = object{"TimeToLiveStatus": "DISABLED"}
			}),
			[]string{"ttl-is-told"},
		},
		{
			"TTL cannot be described on an active table",
			breaker{call: "DescribeTimeToLive", onResponse: invalid},
			[]string{"ttl-once-active"},
		},
		{"an index contains extra items", onSuccess("Query", func(out object) {
			out["Items"] = append(out["Items"].([]any), object{"id": object{"S": "other"}})
		}), []string{"sparse-index", "keys-only"}},
		{"an index returns whole items", onSuccess("Query", func(out object) {
			for _, it := range list(out["Items"]) {
				it["revision"] = object{"S": "r"}
			}
		}), []string{"keys-only"}},
		{"transactions ignore conditions", breaker{call: "TransactWriteItems", onRequest: func(in object) {
			for _, w := range list(in["TransactItems"]) {
				delete(w["Put"].(object), "ConditionExpression")
			}
		}}, []string{"reasons-in-order", "all-or-nothing", "each-reason-is-told"}},
		{"cancellation reasons are reversed", rejectingWith("TransactWriteItems", func(out object, _ http.Header) {
			if r, ok := out["CancellationReasons"].([]any); ok {
				slices.Reverse(r)
			}
		}), []string{"reasons-in-order"}},
		{"only one reason is reported", rejectingWith("TransactWriteItems", func(out object, _ http.Header) {
			for _, r := range list(out["CancellationReasons"])[1:] {
				r["Code"] = "None"
			}
		}), []string{"each-reason-is-told"}},
		{
			"tokens are ignored", omit("TransactWriteItems", "ClientRequestToken"),
			[]string{"token-once", "token-mismatch"},
		},
		{
			"transactions do not report consumed capacity",
			onSuccess("TransactWriteItems", func(out object) { delete(out, "ConsumedCapacity") }),
			[]string{"double-units"},
		},
		{"credentials are ignored", breaker{}, []string{"bad-credentials", "bad-credentials-for-sqs"}},
		{
			"invalid transactions are accepted", accepting("TransactWriteItems", nil),
			[]string{"one-action-an-item", "hundred-actions", "too-large-in-transaction", "nil-value-in-transaction"},
		},
	}
}

func attributesOf(out object) object {
	it, ok := out["Item"].(object)
	if !ok {
		it = object{}
	}
	return it
}

func invalid(_ int, out object, _ http.Header) int {
	clear(out)
	out["__type"], out["message"] = "com.amazon.coral.validate#ValidationException", "no"
	return http.StatusBadRequest
}

func invalidParameter(_ int, out object, h http.Header) int {
	clear(out)
	out["__type"], out["message"] = "com.amazonaws.sqs#InvalidParameterValue", "no"
	h.Del("X-Amzn-Query-Error")
	return http.StatusBadRequest
}

// Every check must fail on at least one faulty server. Otherwise, passing on AWS would prove nothing.
func TestEveryCheckDetectsAFaultyServer(t *testing.T) {
	basetest.SkipUnlessLong(t)
	t.Parallel()
	byName := map[string]awsFact{}
	unseen := map[string]bool{}
	for _, f := range allFacts() {
		if f.check != nil {
			byName[f.name], unseen[f.name] = f, true
		}
	}
	for _, m := range mutants() {
		for _, name := range m.checks {
			f, ok := byName[name]
			if !ok {
				t.Errorf("%s: there is no check %s", m.what, name)
				continue
			}
			delete(unseen, name)
			t.Run(name+" "+m.what, func(t *testing.T) {
				t.Parallel()
				err := m.runCheck(t, f)
				if _, ok := errors.AsType[*factDisprovedError](err); !ok {
					t.Errorf("the check for %s did not detect that %s: %v", f.id, m.what, err)
				}
			})
		}
	}
	for name := range unseen {
		t.Errorf("no mutant for %s", name)
	}
}

// bulkMutants returns the mutants for calls that read, write or count multiple items or messages.
func bulkMutants() []mutant {
	noNextPage := func(out object) { delete(out, "LastEvaluatedKey") }
	scans := []string{"scan-in-segments", "page-of-a-megabyte"}
	return []mutant{
		{"segments are ignored", omit("Scan", "Segment", "TotalSegments"), []string{"scan-in-segments"}},
		{"a scan ignores its limit", omit("Scan", "Limit"), []string{"scan-in-segments"}},
		{"a scan ends after one page", onSuccess("Scan", noNextPage), scans},
		{"a scan returns whole items", omit("Scan", "ProjectionExpression"), []string{"scan-in-segments"}},
		{"a query ignores its limit", omit("Query", "Limit"), []string{"query-in-pages"}},
		{"a query ends after one page", onSuccess("Query", noNextPage), []string{"query-in-pages"}},
		{
			"deletes target the wrong item", setField("DeleteItem", "Key", object{"id": object{"S": "other"}}),
			[]string{"index-follows", "delete-on-condition"},
		},
		{
			"deletes ignore conditions", omit("DeleteItem", "ConditionExpression", "ExpressionAttributeValues"),
			[]string{"delete-on-condition"},
		},
		{"a batch drops a write", breaker{call: "BatchWriteItem", onRequest: func(in object) {
			tables := in["RequestItems"].(object)
			for name, puts := range tables {
				tables[name] = list(puts)[1:]
			}
		}}, []string{"batch-of-25"}},
		{"a batch accepts any number of writes", accepting("BatchWriteItem", nil), []string{"batch-of-25"}},
		{
			"a batch does not confirm a message",
			onSuccess("SendMessageBatch", func(out object) { out["Successful"] = list(out["Successful"])[1:] }),
			[]string{"sends-ten"},
		},
		{"a batch loses attributes", breaker{call: "SendMessageBatch", onRequest: func(in object) {
			delete(list(in["Entries"])[0], "MessageAttributes")
		}}, []string{"sends-ten"}},
		{"oversized batches are accepted", accepting("SendMessageBatch", nil), []string{"batch-too-long"}},
		{"delayed messages count as visible", omit("SendMessage", "DelaySeconds"), []string{"messages-are-counted"}},
	}
}
