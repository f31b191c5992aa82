package main

import "slices"

func statementMutants() []mutant {
	const call = "BatchExecuteStatement"
	answers := func(change func(all []any)) breaker {
		return telling(call, func(out object) {
			if all, ok := out["Responses"].([]any); ok {
				change(all)
			}
		})
	}
	errorOf := func(change func(failed object)) breaker {
		return answers(func(all []any) {
			for _, r := range all {
				if failed, ok := r.(object)["Error"].(object); ok {
					change(failed)
				}
			}
		})
	}
	return []mutant{
		{
			"statements are answered in another order", answers(slices.Reverse[[]any]),
			[]string{"statements-alone", "update-refused"},
		},
		{"refused statements are told as successes", answers(func(all []any) {
			for _, r := range all {
				delete(r.(object), "Error")
			}
		}), []string{"statements-alone", "insert-once", "update-refused", "batch-meets-itself"}},
		{
			"a refused statement brings no item", errorOf(func(failed object) { delete(failed, "Item") }),
			[]string{"update-refused", "batch-meets-itself"},
		},
		{"an INSERT that is refused has written", breaker{call: call, ask: func(in object) {
			for _, s := range list(in["Statements"]) {
				s["Parameters"].([]any)[0] = object{"S": "another"}
			}
		}}, []string{"insert-once"}},
		{
			"an UPDATE keeps what it is to remove",
			telling("GetItem", func(out object) { attributesOf(out)["owner"] = object{"S": "old"} }),
			[]string{"update-in-whole"},
		},
		{"a read of many is old", telling("BatchGetItem", func(out object) {
			for _, all := range out["Responses"].(object) {
				list(all)[0]["revision"] = object{"S": "old"}
			}
		}), []string{"many-read-at-once"}},
		{"every statement is one unit", telling(call, func(out object) {
			for _, c := range list(out["ConsumedCapacity"]) {
				c["CapacityUnits"] = 1.0
			}
		}), []string{"statement-units"}},
	}
}
