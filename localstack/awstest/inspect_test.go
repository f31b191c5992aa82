package awstest_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	ddbtypes "github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
	"github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/internal/testkit/testdiff"
	"github.com/claimonce/claimonce/localstack/awstest"
)

func states(messages []awstest.Message) string {
	var all []string
	for _, m := range messages {
		switch {
		case m.InFlight:
			all = append(all, "in flight")
		case m.VisibleAt.After(time.Now()):
			all = append(all, "delayed")
		default:
			all = append(all, "visible")
		}
	}
	return strings.Join(all, ", ")
}

func TestMessagesInspectsQueueWithoutReceiving(t *testing.T) {
	bubble(t, func(h *harness) {
		if q := h.server.Messages("q"); q != nil {
			h.Errorf("got %v for a queue that does not exist", q)
		}
		url := h.queue("q", "MessageRetentionPeriod", "3600")
		if q := h.server.Messages("q"); q == nil || len(q) != 0 {
			h.Errorf("got %v for an empty queue", q)
		}
		start := time.Now()
		h.send(url, "flying", with(values{"k": text("v"), "b": binary([]byte{1, 2})}), func(in *sqs.SendMessageInput) {
			in.MessageGroupId = aws.String("g")
		})
		id := *h.one(url, hiddenFor(60)).MessageId
		time.Sleep(time.Second)
		h.send(url, "visible")
		h.send(url, "delayed", delayed(9))
		q := h.server.Messages("q")
		if states(q) != "in flight, visible, delayed" {
			h.Fatalf("got %+v, want one of each", q)
		}
		want := awstest.Message{
			ID: id, Body: "flying", Attributes: pairs("k", "v", "b", "AQI="),
			SentAt: start, VisibleAt: start.Add(time.Minute),
			ReceiveCount: 1, InFlight: true, Group: "g",
		}
		if diff := testdiff.Diff(q[0], want); diff != "" {
			h.Errorf("message mismatch %s", diff)
		}
		m := q[2]
		if m.Body != "delayed" || !m.VisibleAt.Equal(start.Add(10*time.Second)) || m.InFlight || m.ReceiveCount != 0 {
			h.Errorf("got %+v, want the delayed one", m)
		}
		time.Sleep(10 * time.Second)
		for range 2 { // Inspecting the queue must not change it.
			if q := h.server.Messages("q"); states(q) != "in flight, visible, visible" {
				h.Errorf("got %+v, want two visible and one in flight", q)
			}
		}
		time.Sleep(time.Hour)
		if got := h.server.Messages("q"); len(got) != 0 {
			h.Errorf("got %v, want nothing after the retention period", got)
		}
	})
}

func TestCallsAreRecordedUntilReset(t *testing.T) {
	bubble(t, func(h *harness) {
		h.table("tbl")
		q := h.queue("q")
		h.server.ResetCalls()
		h.send(q, "m")
		time.Sleep(time.Second)
		h.must(h.put(h.Context(), "tbl", "k"))
		h.server.Inject(awstest.FailBefore("PutItem", 500, "InternalServerError").Once())
		h.must(h.put(h.Context(), "tbl", "k2"))
		var got []string
		for _, c := range h.server.Calls() {
			got = append(got, c.Service+"."+c.Operation)
		}
		want := "sqs.SendMessage dynamodb.PutItem dynamodb.PutItem dynamodb.PutItem"
		if strings.Join(got, " ") != want {
			h.Errorf("got calls %q, want %s", got, want)
		}
		if h.server.CallCount("PutItem") != 3 || h.server.CallCount("") != 4 || h.server.CallCount("DeleteItem") != 0 {
			h.Errorf("got counts %d, %d, %d, want 3, 4, 0",
				h.server.CallCount("PutItem"), h.server.CallCount(""), h.server.CallCount("DeleteItem"))
		}
		calls := h.server.Calls()
		var in struct{ MessageBody string }
		if err := calls[0].Decode(&in); err != nil || in.MessageBody != "m" {
			h.Errorf("got %v, %v, want the message", in, err)
		}
		if d := calls[1].Time.Sub(calls[0].Time); d != time.Second || !json.Valid(calls[1].Body) {
			h.Errorf("the second call came %v after the first, want 1s", d)
		}
		h.server.ResetCalls()
		if len(h.server.Calls()) != 0 || h.server.CallCount("") != 0 || h.server.CallCount("PutItem") != 0 ||
			len(calls) != 4 {
			h.Error("ResetCalls did not clear the calls, or it modified a previously returned slice")
		}
	})
}

func TestCallsAreBoundedAndCounted(t *testing.T) {
	t.Parallel()
	server := awstest.New()
	client := server.Client()
	for range 10_001 {
		post(t, client, "http://aws.invalid", "AmazonSQS.Nope", strings.NewReader("{}"))
	}
	if len(server.Calls()) != 10_000 || server.CallCount("Nope") != 10_001 {
		t.Errorf("got %d calls, count %d, want 10000 and 10001", len(server.Calls()), server.CallCount("Nope"))
	}
	server.ResetCalls()
	big := strings.Repeat(" ", 10<<20)
	for range 8 {
		post(t, client, "http://aws.invalid", "AmazonSQS.Nope", strings.NewReader(big))
	}
	if len(server.Calls()) != 6 || server.CallCount("Nope") != 8 {
		t.Errorf("got %d calls of 10 MiB, count %d, want 6 and 8", len(server.Calls()), server.CallCount("Nope"))
	}
}

func TestUsageReportsConsumedCapacity(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	h.table("tbl")
	h.must(h.put(t.Context(), "tbl", "k"))
	_, err := h.dynamo.PutItem(t.Context(), &dynamodb.PutItemInput{
		TableName: aws.String("tbl"), Item: item("k"), ConditionExpression: aws.String("attribute_not_exists(pk)"),
	})
	wantErrType[*ddbtypes.ConditionalCheckFailedException](t, err)
	h.has("tbl", "k", true)
	h.has("tbl", "k", false)
	if got, want := h.server.Usage("tbl"), (awstest.Usage{Read: 1.5, Write: 2, Requests: 4}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if got := h.server.Usage("none"); got != (awstest.Usage{}) {
		t.Errorf("got %+v for a table that does not exist", got)
	}
}

func TestStaleReads(t *testing.T) {
	bubble(t, func(h *harness) {
		h.table("tbl")
		time.Sleep(time.Minute)
		h.server.SetReadLag(2 * time.Second)
		h.must(h.put(h.Context(), "tbl", "k"))
		time.Sleep(time.Second)
		if h.has("tbl", "k", false) || !h.has("tbl", "k", true) {
			h.Error("want the item to be missing from a stale read but present in a consistent read")
		}
		time.Sleep(time.Second)
		if !h.has("tbl", "k", false) {
			h.Error("the item is still missing after the read lag elapsed")
		}
		h.must(h.put(h.Context(), "tbl", "k2"))
		h.server.SetReadLag(0)
		if !h.has("tbl", "k2", false) {
			h.Error("the item is still missing after the read lag was set to zero")
		}
	})
}

func TestDeleteExpired(t *testing.T) {
	bubble(t, func(h *harness) {
		h.table("tbl")
		_, err := h.dynamo.UpdateTimeToLive(h.Context(), &dynamodb.UpdateTimeToLiveInput{
			TableName: aws.String("tbl"),
			TimeToLiveSpecification: &ddbtypes.TimeToLiveSpecification{
				AttributeName: aws.String("ttl"), Enabled: aws.Bool(true),
			},
		})
		h.must(err)
		for i, after := range []time.Duration{time.Minute, time.Hour} {
			it := item(fmt.Sprint("k", i))
			it["ttl"] = &ddbtypes.AttributeValueMemberN{Value: fmt.Sprint(time.Now().Add(after).Unix())}
			_, err := h.dynamo.PutItem(h.Context(), &dynamodb.PutItemInput{TableName: aws.String("tbl"), Item: it})
			h.must(err)
		}
		time.Sleep(2 * time.Minute)
		if !h.has("tbl", "k0", true) {
			h.Error("the expired item disappeared before DeleteExpired was called")
		}
		if n := h.server.DeleteExpired(time.Now()); n != 1 || h.has("tbl", "k0", true) || !h.has("tbl", "k1", true) {
			h.Errorf("deleted %d items, want only the expired one", n)
		}
	})
}

func TestRegionAndAccount(t *testing.T) {
	t.Parallel()
	server := awstest.New()
	h := harnessOf(t, server, configOf(server))
	q := h.queue("q")
	got, want := h.arn(q), "arn:aws:sqs:us-east-1:000000000000:q"
	if got != want || !strings.Contains(q, "/000000000000/") {
		t.Errorf("got %s at %s, want %s", got, q, want)
	}
	h.table("tbl")
	out, err := h.dynamo.DescribeTable(t.Context(), &dynamodb.DescribeTableInput{TableName: aws.String("tbl")})
	h.must(err)
	if got, want := *out.Table.TableArn, "arn:aws:dynamodb:us-east-1:000000000000:table/tbl"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestItemsInspectsTableWithoutAPICall(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	if h.server.Items("tbl") != nil {
		t.Error("Items returned non-nil before the table was created")
	}
	h.table("tbl")
	if got := h.server.Items("tbl"); got == nil || len(got) != 0 {
		t.Errorf("got %+v, want an empty table", got)
	}
	it := item("k")
	it["n"] = &ddbtypes.AttributeValueMemberN{Value: "12345678901234567890123456789012345678"}
	it["b"] = &ddbtypes.AttributeValueMemberB{Value: []byte{1, 2}}
	it["yes"] = &ddbtypes.AttributeValueMemberBOOL{Value: true}
	it["none"] = &ddbtypes.AttributeValueMemberNULL{Value: true}
	it["ss"] = &ddbtypes.AttributeValueMemberSS{Value: []string{"b", "a"}}
	it["ns"] = &ddbtypes.AttributeValueMemberNS{Value: []string{"2", "1"}}
	it["bs"] = &ddbtypes.AttributeValueMemberBS{Value: [][]byte{{3}}}
	it["l"] = &ddbtypes.AttributeValueMemberL{
		Value: []ddbtypes.AttributeValue{&ddbtypes.AttributeValueMemberM{Value: item("in")}},
	}
	_, err := h.dynamo.PutItem(t.Context(), &dynamodb.PutItemInput{TableName: aws.String("tbl"), Item: it})
	h.must(err)
	h.server.ResetCalls()
	before := h.server.Usage("tbl")
	got := h.server.Items("tbl")
	want := []map[string]any{{
		"pk": "k", "n": json.Number("12345678901234567890123456789012345678"),
		"b": []byte{1, 2}, "yes": true, "none": nil,
		"ss": []string{"a", "b"}, "ns": []json.Number{"1", "2"},
		"bs": [][]byte{{3}}, "l": []any{map[string]any{"pk": "in"}},
	}}
	if diff := testdiff.Diff(got, want); diff != "" {
		t.Errorf("items mismatch %s", diff)
	}
	got[0]["pk"], got[0]["b"].([]byte)[0] = "changed", 9
	if again := h.server.Items("tbl")[0]; again["pk"] != "k" || again["b"].([]byte)[0] != 1 {
		t.Error("modifying the returned items changed the table")
	}
	if n := h.server.CallCount(""); n != 0 || h.server.Usage("tbl") != before {
		t.Errorf("got %d calls and usage %+v after Items, want no calls and unchanged usage", n, h.server.Usage("tbl"))
	}
}
