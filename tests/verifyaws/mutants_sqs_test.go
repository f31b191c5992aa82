package main

import (
	"net/http"
	"slices"
)

func messageMutants() []mutant {
	return []mutant{
		{
			"unrequested attributes are returned",
			eachMessage(func(m object) { m["Attributes"] = object{"SenderId": "x"} }),
			[]string{"only-what-is-asked"},
		},
		{
			"requested attributes are omitted", omit("ReceiveMessage", "MessageAttributeNames"),
			[]string{"only-what-is-asked", "exact-messages", "moved-as-it-was", "moved-in-group", "redrive-is-new"},
		},
		{
			"bodies are trimmed", eachMessage(func(m object) { m["Body"] = "é" }),
			[]string{"exact-messages", "moved-as-it-was"},
		},
		{
			"SentTimestamp is wrong", systemAttribute("SentTimestamp", "1"),
			[]string{"stable-identity", "redrive-is-new"},
		},
		{
			"receives are not counted", systemAttribute("ApproximateReceiveCount", "1"),
			[]string{"stable-identity", "hidden-as-asked"},
		},
		{"message IDs change", eachMessage(func(m object) { m["MessageId"] = "another" }), []string{"stable-identity"}},
		{"the trace header is lost", systemAttribute("AWSTraceHeader", ""), []string{"trace-header"}},
		{
			"valid messages are rejected",
			breaker{call: "SendMessage", onResponse: invalidParameter},
			[]string{
				"trace-header", "mebibyte", "ten-attributes",
				"allowed-characters", "attributes-take-room", "ids-of-128",
			},
		},
		{
			"groups are lost", systemAttribute("MessageGroupId", ""),
			[]string{"group-on-standard", "fifo-attributes", "moved-in-group", "redrive-on-fifo", "group-in-order"},
		},
		{
			"receives always use a one-second timeout", setField("ReceiveMessage", "VisibilityTimeout", 1),
			[]string{"hidden-as-asked", "group-waits"},
		},
		{
			"receives always use a one-hour timeout", setField("ReceiveMessage", "VisibilityTimeout", 3600),
			[]string{"hidden-as-asked", "wakes-for-expired", "stale-handle", "stale-on-fifo"},
		},
		{
			"visibility changes do nothing", setField("ChangeMessageVisibility", "VisibilityTimeout", 1000),
			[]string{"given-back", "extended", "back-in-order"},
		},
		{
			"visibility changes release the message", setField("ChangeMessageVisibility", "VisibilityTimeout", 0),
			[]string{"extended", "delayed-head"},
		},
		{
			"visibility changes have no limit", accepting("ChangeMessageVisibility", nil),
			[]string{"twelve-hours-in-all", "beyond-twelve-hours", "no-handle", "hidden-after-delete"},
		},
		{
			"a limit error mentions the receipt handle",
			rejectingWith("ChangeMessageVisibility", func(out object, _ http.Header) {
				out["message"] = "the receipt handle"
			}),
			[]string{"twelve-hours-in-all"},
		},
		{
			"an expired handle has the wrong error code",
			withCode("ChangeMessageVisibility", "com.amazonaws.sqs#OverLimit"),
			[]string{"hidden-after-delete"},
		},
		{
			"visibility changes fail with an unrelated error",
			breaker{call: "ChangeMessageVisibility", onResponse: invalidParameter},
			[]string{"hidden-after-expiry"},
		},
		{
			"a second delete fails",
			breaker{call: "DeleteMessage", onResponse: afterFirstCall(invalidParameter)},
			[]string{"deleted-twice"},
		},
		{
			"deletes fail",
			breaker{call: "DeleteMessage", onResponse: invalidParameter},
			[]string{"deleted-after-expiry", "stale-handle", "stale-on-fifo", "expired-on-fifo"},
		},
		{
			"deletes do nothing",
			breaker{
				call: "DeleteMessage", onRequest: func(in object) { in["ReceiptHandle"] = "x" },
				onResponse: func(_ int, out object, _ http.Header) int { clear(out); return http.StatusOK },
			},
			[]string{"no-handle", "deleted-after-expiry", "group-waits"},
		},
		{"failed entries do not set SenderFault", onSuccess("DeleteMessageBatch", func(out object) {
			for _, e := range list(out["Failed"]) {
				e["SenderFault"] = false
			}
		}), []string{"deletes-in-part"}},
		{"entries are swapped", onSuccess("ChangeMessageVisibilityBatch", func(out object) {
			for _, e := range list(out["Failed"]) {
				e["Id"] = "1"
			}
		}), []string{"hides-in-part"}},
		{
			"invalid batches are accepted",
			accepting("DeleteMessageBatch", object{"Successful": []any{object{"Id": "0"}}}),
			[]string{"batch-rules"},
		},
		{
			"polls do not wait", setField("ReceiveMessage", "WaitTimeSeconds", 0),
			[]string{"waits-when-empty", "wakes-for-sent", "wakes-for-expired"},
		},
		{
			"polls have no limits", accepting("ReceiveMessage", nil),
			[]string{"poll-limits", "missing-queue", "beyond-twelve-hours"},
		},
		{
			"invalid messages are accepted", accepting("SendMessage", object{"MessageId": "x"}),
			[]string{
				"mebibyte", "attributes-take-room", "ten-attributes", "nothing-empty",
				"allowed-characters", "group-needed", "ids-of-128",
			},
		},
	}
}

func queueMutants() []mutant {
	return []mutant{
		{"queue attributes are misreported", onSuccess("GetQueueAttributes", func(out object) {
			a := out["Attributes"].(object)
			a["VisibilityTimeout"], a["RedrivePolicy"] = "1", "{}"
		}), []string{"settings-are-told", "policy-is-told"}},
		{
			"the queue ARN is malformed",
			onSuccess("GetQueueAttributes", func(out object) { out["Attributes"].(object)["QueueArn"] = "sqs:queue" }),
			[]string{"address-of-queue"},
		},
		{
			"GetQueueUrl returns the wrong URL",
			onSuccess("GetQueueUrl", func(out object) { out["QueueUrl"] = "http://aws.invalid/1/x" }),
			[]string{"address-of-queue"},
		},
		{
			"messages are never dead-lettered", omit("CreateQueue", "Attributes"),
			[]string{"moved-as-it-was", "policy-is-told", "moved-keeps-time", "settings-are-told"},
		},
		{
			"invalid queue types and names are accepted",
			accepting("CreateQueue", object{"QueueUrl": "http://aws.invalid/000000000000/q"}),
			[]string{"same-kind-of-dead", "fifo-by-name"},
		},
		{
			"a dead letter gets a new SentTimestamp",
			breaker{call: "ReceiveMessage", onResponse: changingTimestamps()},
			[]string{"moved-keeps-time"},
		},
		{
			"a dead letter does not name its source queue", systemAttribute("DeadLetterQueueSourceArn", ""),
			[]string{"moved-names-source"},
		},
		{
			"a redrive does nothing",
			breaker{
				call: "StartMessageMoveTask", onRequest: func(in object) { in["SourceArn"] = "x" },
				onResponse: func(_ int, out object, _ http.Header) int { clear(out); return http.StatusOK },
			},
			[]string{
				"redrive-is-new", "redrive-on-fifo",
			},
		},
		{"messages arrive out of order", onSuccess("ReceiveMessage", func(out object) {
			if ms, ok := out["Messages"].([]any); ok {
				slices.Reverse(ms)
			}
		}), []string{"group-in-order", "back-in-order", "fifo-attributes"}},
		{"in-flight messages do not block groups", breaker{call: "SendMessage", onRequest: func(in object) {
			if _, ok := in["MessageGroupId"]; ok && in["MessageBody"] != "b" {
				in["MessageGroupId"] = "g" + in["MessageBody"].(string)
			}
		}}, []string{"group-waits", "delayed-head"}},
		{
			"sequence numbers decrease",
			breaker{call: "ReceiveMessage", onResponse: decreasingSequence()},
			[]string{"fifo-attributes"},
		},
		{
			"deduplication ids are ignored",
			breaker{call: "SendMessage", onRequest: uniqueDedupIDs()},
			[]string{"sent-once", "dedup-in-queue"},
		},
		{"DeduplicationScope is ignored", breaker{call: "CreateQueue", onRequest: func(in object) {
			if a, ok := in["Attributes"].(object); ok {
				delete(a, "DeduplicationScope")
				delete(a, "FifoThroughputLimit")
			}
		}}, []string{"dedup-in-group"}},
		{"content-based deduplication is ignored", breaker{call: "SendMessage", onRequest: func(in object) {
			if _, ok := in["MessageDeduplicationId"]; !ok {
				uniqueDedupIDs()(in)
			}
		}}, []string{"dedup-by-content"}},
		{
			"a dead letter keeps its deduplication ID",
			systemAttribute("MessageDeduplicationId", "d1"),
			[]string{"moved-by-own-id"},
		},
		{
			"receive attempt IDs are ignored", omit("ReceiveMessage", "ReceiveRequestAttemptId"),
			[]string{"attempt-repeated"},
		},
	}
}

// uniqueDedupIDs gives each message a unique deduplication ID.
func uniqueDedupIDs() func(in object) {
	id := "x"
	return func(in object) {
		if in["MessageGroupId"] != nil {
			id += "x"
			in["MessageDeduplicationId"] = id
		}
	}
}

// changingTimestamps gives each received message a different SentTimestamp.
func changingTimestamps() func(int, object, http.Header) int {
	n := "1"
	return func(status int, out object, _ http.Header) int {
		for _, m := range list(out["Messages"]) {
			n += "1"
			m["Attributes"].(object)["SentTimestamp"] = n
		}
		return status
	}
}

// decreasingSequence gives received messages decreasing sequence numbers.
func decreasingSequence() func(int, object, http.Header) int {
	n := "99999999999999999999"
	return func(status int, out object, _ http.Header) int {
		for _, m := range list(out["Messages"]) {
			n = n[:len(n)-1]
			m["Attributes"].(object)["SequenceNumber"] = n
		}
		return status
	}
}

func afterFirstCall(response func(int, object, http.Header) int) func(int, object, http.Header) int {
	n := 0
	return func(status int, out object, h http.Header) int {
		if n++; n == 1 {
			return status
		}
		return response(status, out, h)
	}
}
