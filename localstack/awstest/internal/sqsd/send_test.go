package sqsd_test

import (
	"strings"
	"testing"
)

// A Number attribute must be a decimal within the SQS limits. The server rejects other formats that a math library
// would accept, as well as huge exponents that would be expensive to parse.
func TestNumberAttributesAreValidated(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	h.call("CreateQueue", fields{"QueueName": "q"})
	send := func(v string) fields {
		return fields{
			"QueueUrl": url + "q", "MessageBody": "x",
			"MessageAttributes": fields{"n": fields{"DataType": "Number", "StringValue": v}},
		}
	}
	for _, v := range []string{
		"0", "-1", "+1", "1.5", ".5", "5.", "1e3", "1E-128", "-2.5e126",
		"007", strings.Repeat("9", 38), "0.000" + strings.Repeat("1", 38),
	} {
		h.call("SendMessage", send(v))
	}
	for _, v := range []string{
		"x", ".", "-", "", "1/3", "0x10", "1_000", "1e", "e3", "1e127",
		"1e-129", "1e1000000000", "1.2.3", "--1", "+-1", "Inf", "NaN", " 1",
		"１", strings.Repeat("9", 39), "1e99999999999999999999",
	} {
		h.wantCode("SendMessage", send(v), "InvalidParameterValue")
	}
}

// The server must reject values that no SDK would send, rather than crash on them.
func TestInvalidSystemAttributesAreRejected(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	h.call("CreateQueue", fields{"QueueName": "q"})
	for _, a := range []fields{
		{},
		{"DataType": "String"},
		{"DataType": "String", "StringValue": ""},
		{"DataType": "Binary", "BinaryValue": "AA=="},
	} {
		h.wantCode("SendMessage", fields{
			"QueueUrl": url + "q", "MessageBody": "x", "MessageSystemAttributes": fields{"AWSTraceHeader": a},
		}, "InvalidParameterValue")
	}
	h.wantCode("SendMessage", fields{
		"QueueUrl": url + "q", "MessageBody": "x",
		"MessageSystemAttributes": fields{"Other": fields{"DataType": "String", "StringValue": "v"}},
	}, "InvalidParameterValue")
}

// An oversized entry counts toward the total batch size, so the whole batch is rejected.
func TestOversizedEntryFailsWholeBatch(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	h.call("CreateQueue", fields{"QueueName": "q"})
	h.wantCode("SendMessageBatch", fields{"QueueUrl": url + "q", "Entries": []fields{
		{"Id": "a", "MessageBody": strings.Repeat("x", 1<<20+1)}, {"Id": "b", "MessageBody": "x"},
	}}, "com.amazonaws.sqs#BatchRequestTooLong")
	if got := h.server.Messages("q"); len(got) != 0 {
		t.Errorf("%d messages were sent", len(got))
	}
}

// A queue URL with a different account ID does not resolve to this account's queue of the same name.
func TestQueueURLMustMatchAccount(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	h.call("CreateQueue", fields{"QueueName": "q"})
	const missing = "com.amazonaws.sqs#QueueDoesNotExist"
	h.wantCode("ReceiveMessage", fields{"QueueUrl": "http://host/111111111111/q"}, missing)
	h.wantCode("GetQueueUrl", fields{"QueueName": "q", "QueueOwnerAWSAccountId": "111111111111"}, missing)
	h.call("GetQueueUrl", fields{"QueueName": "q", "QueueOwnerAWSAccountId": "000000000000"})
	h.call("ReceiveMessage", fields{"QueueUrl": "https://sqs.us-east-1.amazonaws.com/000000000000/q"})
}
