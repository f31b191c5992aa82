package sqs_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	adapter "github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// Every body is either left unchanged, rejected, or unwrapped to the same message that a standard JSON parser finds.
func FuzzEnvelope(f *testing.F) {
	f.Add(`{"amount":1}`)
	f.Add(snsNotification(`"Message":"{}","Timestamp":"2026-01-31T12:00:00.000Z"`))
	f.Add(
		snsNotification(
			`"Message":"\ud800\ufffd","MessageAttributes":{"a":{"Type":"String","Value":"b"},` +
				`"c":{"Type":"Binary","Value":"AP8="}}`))
	f.Add(snsNotification(`"Message":"{}","Message":"[]"`))
	f.Fuzz(func(t *testing.T, body string) {
		if m := adapter.Unwrap(0, body); string(m.Body) != body || m.DecodeErr != nil || len(m.Attributes) > 0 {
			t.Errorf("envelopes disabled: got %+v for %q", m, body)
		}
		m := adapter.Unwrap(adapter.SNS, body)
		if m.DecodeErr != nil || string(m.Body) == body {
			return
		}
		var read map[string]any
		if err := json.Unmarshal([]byte(body), &read); err != nil {
			t.Fatalf("%q was unwrapped although it is not valid JSON: %v", body, err)
		}
		attributes, _ := read["MessageAttributes"].(map[string]any)
		if read["Type"] != "Notification" || read["Message"] != string(m.Body) ||
			read["TopicArn"] == "" || len(attributes) != len(m.Attributes) {
			t.Errorf("%q was unwrapped as %q with %+v, want %+v", body, m.Body, m.Attributes, read)
		}
	})
}

// For any message, the dead letter has at most ten attributes, they fit in the available space, and the original
// attributes can be restored.
func FuzzDeadLetter(f *testing.F) {
	f.Add("X", "value", false, 10, 100_000)
	f.Add("a <name>", "\x00\xff", true, 10, 100_000)
	f.Add("X", "4.20", false, 9, 300)
	f.Fuzz(func(t *testing.T, name, v string, binary bool, n, room int) {
		kind := "Number.eur"
		if binary {
			kind = "Binary.png"
		}
		if n < 1 || n > 10 || name == "" || !utf8.ValidString(name) || !binary && !utf8.ValidString(v) {
			return // SQS would reject this message.
		}
		original := values{name: value(kind, v)}
		for i := len(original); i < n; i++ {
			original[fmt.Sprint("Another-name-", i)] = value("String", fmt.Sprint("another value of some length ", i))
		}
		got, err := adapter.DeadLetterOf(original, exhausted(), room)
		if err != nil {
			return
		}
		if size := bytesIn(got); len(got) > 10 || size > room {
			t.Errorf("got %d attributes in %d bytes, want at most ten in %d bytes", len(got), size, room)
		}
		if _, ok := original[deadletter.AttributePacked]; ok {
			return
		}
		before := values{}
		for name, v := range original {
			if len(name) < 10 || !strings.EqualFold(name[:10], "Claimonce-") {
				before[name] = v
			}
		}
		if back, err := adapter.Restore(got); err == nil && dump(back) != dump(before) {
			t.Errorf("got back\n%s\nwant\n%s", dump(back), dump(before))
		} else if err != nil && len(before) == len(original) {
			t.Errorf("got %v, want\n%s", err, dump(before))
		}
	})
}

func bytesIn(attrs map[string]types.MessageAttributeValue) (n int) {
	for name, a := range attrs {
		n += len(name) + len(*a.DataType) + len(a.BinaryValue)
		if a.StringValue != nil {
			n += len(*a.StringValue)
		}
	}
	return n
}

// No matter how a dead letter was edited, dead-lettering it again preserves its age and whether it is rejected.
func FuzzNextDeadLetter(f *testing.F) {
	const early = "1999-12-01T00:00:00Z"
	f.Add("", early, 3)
	f.Add(`{"Claimonce-Sent":"`+early+`"}`, "", 9)
	f.Add(`{"Claimonce-Sent":"soon","Attributes":{"X":{"Type":"String","Value":"v"}}}`, early, 4)
	f.Add(`{"Attributes":{"Claimonce-Sent":{"Type":"String","Value":"2030-01-01T00:00:00Z"}}}`, "", 9)
	f.Add(`{"Attributes":{"Name-0":{"Type":"String","Value":"other"}}}`, "31.01.2020", 5)
	f.Add(`{`, "soon", 0)
	f.Fuzz(func(t *testing.T, packed, sent string, n int) {
		if n < 0 || n > 10 || !utf8.ValidString(packed) || !utf8.ValidString(sent) {
			return // SQS would reject this message.
		}
		received := values{}
		if packed != "" {
			received[deadletter.AttributePacked] = value("String", packed)
		}
		if sent != "" {
			received[deadletter.AttributeSentAt] = value("String", sent)
		}
		for i := len(received); i < n; i++ {
			received[fmt.Sprint("Name-", i)] = value("String", "v")
		}
		now := time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)
		was, unreadable := adapter.FirstSent(received)
		next, err := adapter.NextDeadLetter(received, exhausted(), now)
		if err != nil {
			return // It is sent as stubs.
		}
		is, still := adapter.FirstSent(next)
		if (unreadable == nil) != (still == nil) {
			t.Errorf("got error %v for\n%s\nbut previously %v for\n%s", still, dump(next), unreadable, dump(received))
		}
		if was.IsZero() || was.After(now) {
			was = now
		}
		if is.IsZero() && unreadable == nil || is.After(was) {
			t.Errorf("got SentAt %v, want %v:\n%s\nafter\n%s", is, was, dump(next), dump(received))
		}
	})
}
