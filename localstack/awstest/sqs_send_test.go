package awstest_test

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
)

type values = map[string]types.MessageAttributeValue

func text(s string) types.MessageAttributeValue { return value("String", s) }

func value(kind, s string) types.MessageAttributeValue {
	return types.MessageAttributeValue{DataType: &kind, StringValue: &s}
}

func binary(b []byte) types.MessageAttributeValue {
	return types.MessageAttributeValue{DataType: aws.String("Binary"), BinaryValue: b}
}

func with(attributes values) func(*sqs.SendMessageInput) {
	return func(in *sqs.SendMessageInput) { in.MessageAttributes = attributes }
}

// The expected digests were derived by hand from the algorithm that AWS documents. A String attribute is encoded as its
// length-prefixed name and type, the byte 1, and its length-prefixed value.
func TestAttributeDigestMatchesAWSAlgorithm(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	q := h.queue("q")
	sent := h.send(q, "m", with(values{"a": text("b")}))
	if got, want := aws.ToString(sent.MD5OfMessageAttributes),
		md5Of("\x00\x00\x00\x01a\x00\x00\x00\x06String\x01\x00\x00\x00\x01b"); got != want {
		t.Errorf("got digest %s, want %s", got, want)
	}
	sent = h.send(q, "m", with(values{"b": binary([]byte("x")), "a": value("Number.n", "7")}))
	want := md5Of(
		"\x00\x00\x00\x01a\x00\x00\x00\x08Number.n\x01\x00\x00\x00\x017" +
			"\x00\x00\x00\x01b\x00\x00\x00\x06Binary\x02\x00\x00\x00\x01x")
	if got := aws.ToString(sent.MD5OfMessageAttributes); got != want {
		t.Errorf("got digest %s, want %s", got, want)
	}
}

func TestOnlyRequestedAttributesAreReturned(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]string{
		"": "", "All": "key kind trace.id trace.span", ".*": "key kind trace.id trace.span",
		"key": "key", "trace.*": "trace.id trace.span",
		"trace": "", "ke": "", "key,trace.id": "key trace.id", "none": "",
	} {
		t.Run("names "+name, func(t *testing.T) {
			t.Parallel()
			h := newHarness(t)
			q := h.queue("q")
			h.send(q, "m",
				with(values{"key": text("1"), "kind": text("2"), "trace.id": text("3"), "trace.span": text("4")}))
			var names []string
			if name != "" {
				names = strings.Split(name, ",")
			}
			m := h.one(q, func(in *sqs.ReceiveMessageInput) {
				in.MessageAttributeNames, in.MessageSystemAttributeNames = names, nil
			})
			got := strings.Join(slices.Sorted(maps.Keys(m.MessageAttributes)), " ")
			if got != want || len(m.Attributes) != 0 {
				t.Errorf("got attributes %q and system attributes %v, want %q and none", got, m.Attributes, want)
			}
			if (m.MD5OfMessageAttributes != nil) != (want != "") {
				t.Errorf("got digest %v for attributes %q", m.MD5OfMessageAttributes, want)
			}
		})
	}
}

func TestInvalidAttributesAreRejected(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	q := h.queue("q")
	for name, attributes := range map[string]values{
		"empty name":               {"": text("x")},
		"space":                    {"a b": text("x")},
		"leading dot":              {".a": text("x")},
		"trailing dot":             {"a.": text("x")},
		"consecutive dots":         {"a..b": text("x")},
		"reserved AWS prefix":      {"AWS.x": text("x")},
		"reserved Amazon prefix":   {"amazon.x": text("x")},
		"long name":                {strings.Repeat("a", 257): text("x")},
		"unknown type":             {"a": value("Text", "x")},
		"type with a valid prefix": {"a": value("Strings", "x")},
		"empty value":              {"a": text("")},
		"empty binary":             {"a": binary([]byte{})},
		"not a number":             {"a": value("Number", "12a")},
		"39 digits":                {"a": value("Number", strings.Repeat("1", 39))},
		"control character":        {"a": text("\x02")},
		"Binary with string value": {"a": value("Binary", "x")},
		"number without a digit":   {"a": value("Number", "-.")},
	} {
		_, err := h.trySend(q, "m", with(attributes))
		wantErrCode(t, err, "InvalidParameterValue", "")
		if err == nil {
			t.Errorf("%s was accepted", name)
		}
	}
	many := values{}
	for i := range 11 {
		many[fmt.Sprint("a", i)] = text("x")
	}
	_, err := h.trySend(q, "m", with(many))
	wantErrCode(t, err, "InvalidParameterValue", "[11]")
	h.wantCounts(q, "0/0/0")
	delete(many, "a0")
	h.send(q, "m", with(many)) // Ten attributes are allowed.
	h.send(q, "m", with(values{strings.Repeat("a", 256): text("x"), "A_b-c.9": value("Number", "+.5e-3")}))
	h.send(q, "m", with(values{"a": value("Number", "000"+strings.Repeat("1", 38))}))
	for _, system := range []map[string]types.MessageSystemAttributeValue{
		{"Other": {DataType: aws.String("String"), StringValue: aws.String("x")}},
		{"AWSTraceHeader": {DataType: aws.String("Number"), StringValue: aws.String("1")}},
	} {
		_, err := h.trySend(q, "m", func(in *sqs.SendMessageInput) { in.MessageSystemAttributes = system })
		wantErrCode(t, err, "InvalidParameterValue", "AWSTraceHeader")
	}
}

func (h *harness) sendBatch(
	url string, entries ...types.SendMessageBatchRequestEntry,
) (*sqs.SendMessageBatchOutput, error) {
	return h.sqs.SendMessageBatch(h.Context(), &sqs.SendMessageBatchInput{QueueUrl: &url, Entries: entries})
}

func entry(id, body string) types.SendMessageBatchRequestEntry {
	return types.SendMessageBatchRequestEntry{Id: &id, MessageBody: &body}
}

// entries returns n batch entries whose IDs and bodies are "0", "1", "2" and so on.
func entries(n int) []types.SendMessageBatchRequestEntry {
	var out []types.SendMessageBatchRequestEntry
	for i := range n {
		out = append(out, entry(strconv.Itoa(i), strconv.Itoa(i)))
	}
	return out
}

// failures formats each failed batch entry as "Id:Code:SenderFault".
func failures(list []types.BatchResultErrorEntry) string {
	var out []string
	for _, f := range list {
		out = append(out, *f.Id+":"+*f.Code+":"+strconv.FormatBool(f.SenderFault))
	}
	return strings.Join(out, " ")
}

func TestSendBatchReportsPartialFailure(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	q := h.queue("q")
	out, err := h.sendBatch(q, entry("a", "1"), entry("b", "\x01"), entry("c", ""), entry("d", "4"))
	h.must(err)
	if got, want := failures(out.Failed), "b:InvalidMessageContents:true c:MissingParameter:true"; got != want {
		t.Errorf("got failures %s, want %s", got, want)
	}
	if len(out.Successful) != 2 || *out.Successful[0].Id != "a" || *out.Successful[1].Id != "d" {
		t.Errorf("got successes %v, want a and d", out.Successful)
	}
	h.wantBodies(h.receive(q), "1", "4")
}

func TestSendBatchAppliesPerEntryDelaysAndAttributes(t *testing.T) {
	bubble(t, func(h *harness) {
		q := h.queue("q")
		late := entry("late", "late")
		late.DelaySeconds = 30
		keyed := entry("keyed", "keyed")
		keyed.MessageAttributes = map[string]types.MessageAttributeValue{"k": text("v")}
		out, err := h.sendBatch(q, late, keyed)
		h.must(err)
		for i, s := range out.Successful {
			if (s.MD5OfMessageAttributes != nil) != (i == 1) {
				h.Errorf("entry %s: unexpected attribute digest %v", *s.Id, s.MD5OfMessageAttributes)
			}
		}
		if m := h.one(q); *m.MessageAttributes["k"].StringValue != "v" || *m.MessageId != *out.Successful[1].MessageId {
			h.Errorf("got %v, want the keyed message %v", m, out.Successful[1])
		}
		time.Sleep(30 * time.Second)
		h.wantBodies(h.receive(q, atMost(1)), "late")
	})
}

func delayed(seconds int32) func(*sqs.SendMessageInput) {
	return func(in *sqs.SendMessageInput) { in.DelaySeconds = seconds }
}

func TestMessagesExpireAfterRetentionPeriod(t *testing.T) {
	bubble(t, func(h *harness) {
		q := h.queue("q", "MessageRetentionPeriod", "3600", "VisibilityTimeout", "43200")
		h.send(q, "in flight")
		m := h.one(q)
		h.send(q, "visible")
		time.Sleep(time.Hour - time.Second)
		h.send(q, "younger")
		h.wantCounts(q, "2/1/0")
		time.Sleep(time.Second)
		h.wantCounts(q, "1/0/0")
		h.wantBodies(h.receive(q, hiddenFor(1)), "younger")
		wantErrCode(h.T, h.hide(q, m.ReceiptHandle, 1), "InvalidParameterValue", "does not exist")
		h.must(h.delete(q, m.ReceiptHandle))
		// A new retention period also applies to messages that are already in the queue.
		h.must(h.setAttributes(q, "MessageRetentionPeriod", "60"))
		time.Sleep(59 * time.Second)
		h.wantBodies(h.receive(q))
	})
}

func TestAttributeNamesAllowNonASCIILetters(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	q := h.queue("q")
	h.send(q, "m", with(values{"größe": text("v")}))
	_, err := h.trySend(q, "m", with(values{"€": text("v")}))
	wantErrCode(t, err, "InvalidParameterValue", "name")
}
