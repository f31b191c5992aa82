package main

// manyMutants break the calls that read, write or count many items or messages.
func manyMutants() []mutant {
	noNextPage := func(out object) { delete(out, "LastEvaluatedKey") }
	scans := []string{"scan-in-segments", "page-of-a-megabyte"}
	return []mutant{
		{"segments are ignored", forget("Scan", "Segment", "TotalSegments"), []string{"scan-in-segments"}},
		{"a scan ignores its limit", forget("Scan", "Limit"), []string{"scan-in-segments"}},
		{"a scan ends after one page", telling("Scan", noNextPage), scans},
		{"a scan returns whole items", forget("Scan", "ProjectionExpression"), []string{"scan-in-segments"}},
		{"a query ignores its limit", forget("Query", "Limit"), []string{"query-in-pages"}},
		{"a query ends after one page", telling("Query", noNextPage), []string{"query-in-pages"}},
		{
			"deletes miss their item", setting("DeleteItem", "Key", object{"id": object{"S": "other"}}),
			[]string{"index-follows", "delete-on-condition"},
		},
		{
			"deletes ignore conditions", forget("DeleteItem", "ConditionExpression", "ExpressionAttributeValues"),
			[]string{"delete-on-condition"},
		},
		{"a batch drops a write", breaker{call: "BatchWriteItem", ask: func(in object) {
			tables := in["RequestItems"].(object)
			for name, puts := range tables {
				tables[name] = list(puts)[1:]
			}
		}}, []string{"batch-of-25"}},
		{"a batch takes any number of writes", accepting("BatchWriteItem", nil), []string{"batch-of-25"}},
		{
			"a batch does not confirm a message",
			telling("SendMessageBatch", func(out object) { out["Successful"] = list(out["Successful"])[1:] }),
			[]string{"sends-ten"},
		},
		{"a batch loses attributes", breaker{call: "SendMessageBatch", ask: func(in object) {
			delete(list(in["Entries"])[0], "MessageAttributes")
		}}, []string{"sends-ten"}},
		{"a batch may have any size", accepting("SendMessageBatch", nil), []string{"batch-too-long"}},
		{"delayed messages count as visible", forget("SendMessage", "DelaySeconds"), []string{"messages-are-counted"}},
	}
}
