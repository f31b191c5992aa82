package sqs_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	adapter "github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

type values = map[string]types.MessageAttributeValue

func value(kind, v string) types.MessageAttributeValue {
	if strings.HasPrefix(kind, "Binary") {
		return types.MessageAttributeValue{DataType: &kind, BinaryValue: []byte(v)}
	}
	return types.MessageAttributeValue{DataType: &kind, StringValue: &v}
}

// dump formats attributes as sorted lines, for comparisons and failure messages.
func dump(attrs values) string {
	var all []string
	for name, a := range attrs {
		all = append(all, fmt.Sprintf("%s %s %q%q",
			name, aws.ToString(a.DataType), aws.ToString(a.StringValue), a.BinaryValue))
	}
	return strings.Join(sorted(all), "\n")
}

// tenAttrs returns ten attributes. The one named by least is meant to be chosen for packing, as the smallest attribute
// that does not identify the operation.
func tenAttrs(least string, v types.MessageAttributeValue) values {
	all := values{least: v, "Idempotency-Key": value("String", "k"), "Tenant": value("String", "t")}
	for i := len(all); i < 10; i++ {
		all[fmt.Sprint("A-longer-name-", i)] = value("String", strings.Repeat("v", 30))
	}
	return all
}

func (h *harness) put(queue, body string, attrs values) {
	h.t.Helper()
	_, err := h.client.SendMessage(h.t.Context(), &sqs.SendMessageInput{
		QueueUrl: &queue, MessageBody: &body, MessageAttributes: attrs,
	})
	if err != nil {
		h.t.Fatal(err)
	}
}

// fetch receives and deletes one message, bypassing the adapter.
func (h *harness) fetch(queue string) types.Message {
	h.t.Helper()
	out, err := h.client.ReceiveMessage(h.t.Context(), &sqs.ReceiveMessageInput{
		QueueUrl: &queue, MessageAttributeNames: []string{"All"},
		MessageSystemAttributeNames: []types.MessageSystemAttributeName{"All"},
	})
	if err != nil || len(out.Messages) != 1 {
		h.t.Fatalf("got %+v, %v, want one message", out, err)
	}
	m := out.Messages[0]
	_, err = h.client.DeleteMessage(h.t.Context(),
		&sqs.DeleteMessageInput{QueueUrl: &queue, ReceiptHandle: m.ReceiptHandle})
	if err != nil {
		h.t.Fatal(err)
	}
	return m
}

// If a message already has the maximum of ten attributes, its dead letter packs one of them to make room and leaves the
// key unchanged. The packed attribute is restored after a redrive.
func TestDeadLetterPacksAndRestoresTenthAttribute(t *testing.T) {
	for name, least := range map[string]types.MessageAttributeValue{
		"text":   value("String", "<\"é\t&>"),
		"number": value("Number.eur", "4.20"),
		"binary": value("Binary.png", "\x00\xff"),
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, h *harness) {
				s := h.open(adapter.Config{})
				sent := tenAttrs("X", least)
				h.put(h.queue, "body", sent)
				m := h.take(s, 1)[0]
				if err := s.DeadLetter(t.Context(), m, exhausted()); err != nil {
					t.Fatal(err)
				}
				h.wantLeft(0)
				dead := h.fetch(h.dead)
				_, there := dead.MessageAttributes["X"]
				if there || len(dead.MessageAttributes) != 10 || *dead.Body != "body" {
					t.Errorf("got %q with\n%s\nwant the original body and ten attributes, with X packed",
						*dead.Body, dump(dead.MessageAttributes))
				}
				var packed map[string]any
				err := json.Unmarshal([]byte(*dead.MessageAttributes[deadletter.AttributePacked].StringValue), &packed)
				if err != nil {
					t.Fatal(err)
				}
				for name, want := range ownAttributes() {
					if packed[name] != want {
						t.Errorf("got %s %v, want %q", name, packed[name], want)
					}
				}
				if got, err := adapter.Restore(dead.MessageAttributes); err != nil || dump(got) != dump(sent) {
					t.Errorf("got %v and\n%s\nwant\n%s", err, dump(got), dump(sent))
				}

				// A redrive from the AWS console moves the message unchanged.
				h.put(h.queue, *dead.Body, dead.MessageAttributes)
				m = h.take(s, 1)[0]
				i := slices.IndexFunc(m.Attributes, func(a queue.Attribute) bool { return a.Name == "X" })
				want := string(least.BinaryValue) + aws.ToString(least.StringValue)
				if i < 0 || string(m.Attributes[i].Value) != want ||
					m.Attributes[i].Binary != (name == "binary") || m.DecodeErr != nil {
					t.Errorf("got %+v, want attribute X restored with value %q", m, want)
				}
				if err := s.DeadLetter(t.Context(), m, exhausted()); err != nil {
					t.Fatal(err)
				}
				dead = h.fetch(h.dead)
				got, err := adapter.Restore(dead.MessageAttributes)
				if err != nil || dump(got) != dump(sent) || len(dead.MessageAttributes) != 10 {
					t.Errorf("second time: got %v and\n%s\nwant\n%s", err, dump(got), dump(sent))
				}
			})
		})
	}
}

// The key is not packed even if it is the smallest attribute, because other programs may need to read it.
func TestKeyAttributeIsNotPacked(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s, sent := h.open(adapter.Config{}), values{"Idempotency-Key": value("String", "k")}
		for i := range 9 {
			sent[fmt.Sprint("Name-", i)] = value("String", strings.Repeat("x", 100))
		}
		h.put(h.queue, "body", sent)
		if err := s.DeadLetter(t.Context(), h.take(s, 1)[0], exhausted()); err != nil {
			t.Fatal(err)
		}
		got := h.fetch(h.dead).MessageAttributes
		if _, there := got["Idempotency-Key"]; !there || len(got) != 10 {
			t.Errorf("got\n%s\nwant an attribute other than the key to be packed", dump(got))
		}
	})
}

func TestRestoreLeavesOrdinaryAttributesUnchanged(t *testing.T) {
	t.Parallel()
	for _, attrs := range []values{nil, {"Name": value("Number", "1")}, tenAttrs("X", value("Binary", "\xff"))} {
		before := maps.Clone(attrs)
		if got, err := adapter.Restore(attrs); err != nil || dump(got) != dump(before) {
			t.Errorf("got %v, %v, want %v", got, err, before)
		}
		if dump(attrs) != dump(before) {
			t.Errorf("the argument was changed from %v to %v", before, attrs)
		}
	}
}

// A malformed or contradictory packed attribute causes the message to be rejected, and is preserved in the dead letter.
func TestMalformedPackedAttributeIsRejected(t *testing.T) {
	t.Parallel()
	x := func(v string) string { return `{"Attributes":{"X":` + v + `}}` }
	for packed, want := range map[string]string{
		`{`:                    "not valid JSON",
		`[]`:                   "not a JSON object",
		`{}{}`:                 "trailing data",
		`{"Attributes":1}`:     "exactly one attribute",
		`{"Attributes":{}}`:    "exactly one attribute",
		x(`1`):                 "not a JSON object",
		x(`{"Type":"String"}`): "0 fields named Value",
		x(`{"Value":"v"}`):     "0 fields named Type",
		`{"Attributes":{"X":{"Type":"String","Value":"v"},"Y":{"Type":"String","Value":"v"}}}`: "exactly one attribute",
		x(`{"Type":"String","Value":"v"}},` +
			`"Attributes":{"Y":{"Type":"String","Value":"v"}`): "2 fields named Attributes",
		x(`{"Type":"Binary","Value":"/w"}`):         "not base64",
		x(`{"Type":"String","Value":"other"}`):      "a different value",
		x(`{"Type":"Number","Value":"v"}`):          "a different value",
		`{"Claimonce-Sent":"yesterday"}`:            "not a time",
		`{"Claimonce-Sent":"0001-01-01T00:00:00Z"}`: "not a time",
		`{"Claimonce-Sent":5}`:                      "not a string",
	} {
		attrs := values{
			deadletter.AttributePacked: value("String", packed),
			"X":                        value("String", "v"), "Idempotency-Key": value("String", "k"),
		}
		if _, err := adapter.Restore(attrs); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", packed, err, want)
		}
	}
	inBubble(t, func(t *testing.T, h *harness) {
		s := h.open(adapter.Config{})
		h.put(h.queue, "body", values{
			deadletter.AttributePacked: value("String", `{"a":`), "Idempotency-Key": value("String", "k"),
		})
		m := h.take(s, 1)[0]
		if m.DecodeErr == nil || !strings.Contains(m.DecodeErr.Error(), deadletter.AttributePacked) {
			t.Errorf("got decode error %v, want it to name the malformed attribute", m.DecodeErr)
		}
		if err := s.DeadLetter(t.Context(), m, exhausted()); err != nil {
			t.Fatal(err)
		}
		got := h.onlyDead().Attributes
		if got[deadletter.AttributePacked] != `{"a":` || got[deadletter.AttributeReason] != deadletter.Exhausted {
			t.Errorf("got %v, want the old attribute and the new reason", got)
		}
	})
}

// A redriven message keeps its original age, even though SQS gives it a new timestamp.
func TestSendTimeSurvivesDeadLettering(t *testing.T) {
	for name, attributes := range map[string]int{"in an attribute": 0, "packed": 9, "packed with extra": 10} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, h *harness) {
				s := h.open(adapter.Config{})
				first := time.Now()
				m := h.sendWith(s, attributes, "body")
				for range 3 {
					if err := s.DeadLetter(t.Context(), m, exhausted()); err != nil {
						t.Fatal(err)
					}
					dead := h.fetch(h.dead)
					elapse(24 * time.Hour)
					h.put(h.queue, *dead.Body, dead.MessageAttributes)
					if m = h.take(s, 1)[0]; !m.SentAt.Equal(first) {
						t.Errorf("got SentAt %v, want %v", m.SentAt, first)
					}
				}
			})
		})
	}
}

// The send time in an attribute is trusted only if it is earlier than the SQS timestamp.
func TestForgedSendTimeCannotMakeMessageNewer(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s := h.open(adapter.Config{})
		now := time.Now()
		for stamp, want := range map[string]time.Time{
			"2030-01-01T00:00:00Z":          now,
			"1999-12-31T23:00:00.000Z":      now.Add(-time.Hour),
			"2000-01-01T02:00:00.000+03:00": now.Add(-time.Hour),
		} {
			h.put(h.queue, "body", values{deadletter.AttributeSentAt: value("String", stamp)})
			if m := h.take(s, 1)[0]; !m.SentAt.Equal(want) || m.DecodeErr != nil {
				t.Errorf("%s: got %v, decode error %v, want %v", stamp, m.SentAt, m.DecodeErr, want)
			}
		}
		h.put(h.queue, "body", values{deadletter.AttributeSentAt: value("String", "soon")})
		if m := h.take(s, 1)[0]; m.DecodeErr == nil {
			t.Errorf("got SentAt %v, want a decode error for the malformed time", m.SentAt)
		}
	})
}

// The native SQS redrive, which the AWS console uses, is enough to restore the attributes.
func TestNativeRedriveRestoresAllTenAttributes(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s := h.open(adapter.Config{})
		sent := tenAttrs("X", value("Binary", "\xff"))
		h.put(h.queue, "body", sent)
		m := h.take(s, 1)[0]
		first := m.SentAt
		elapse(20 * time.Second)
		if err := s.DeadLetter(t.Context(), m, exhausted()); err != nil {
			t.Fatal(err)
		}
		if _, err := h.client.StartMessageMoveTask(t.Context(), &sqs.StartMessageMoveTaskInput{
			SourceArn: aws.String(h.arnOf(h.dead)), DestinationArn: aws.String(h.arnOf(h.queue)),
		}); err != nil {
			t.Fatal(err)
		}
		m = h.take(s, 1)[0]
		got := values{}
		for _, a := range m.Attributes {
			if !strings.HasPrefix(a.Name, "Claimonce-") {
				got[a.Name] = value(aws.ToString(sent[a.Name].DataType), string(a.Value))
			}
		}
		if dump(got) != dump(sent) || !m.SentAt.Equal(first) || m.DecodeErr != nil {
			t.Errorf("got SentAt %v, decode error %v,\n%s\nwant %v and\n%s",
				m.SentAt, m.DecodeErr, dump(got), first, dump(sent))
		}
	})
}

func (h *harness) arnOf(url string) string {
	h.t.Helper()
	out, err := h.client.GetQueueAttributes(h.t.Context(), &sqs.GetQueueAttributesInput{
		QueueUrl: &url, AttributeNames: []types.QueueAttributeName{types.QueueAttributeNameQueueArn},
	})
	if err != nil {
		h.t.Fatal(err)
	}
	return out.Attributes[string(types.QueueAttributeNameQueueArn)]
}

// If a tool corrupts the send time attribute, the message must never look new, no matter how many times it is
// dead-lettered and redriven.
func TestUnreadableTimeIsNotReplaced(t *testing.T) {
	for name, stamp := range map[string]types.MessageAttributeValue{
		"no zone":    value("String", "2020-01-31T12:00:00"),
		"other text": value("String", "31.01.2020 12:00"),
		"binary":     value("Binary", "2020-01-31T12:00:00Z"),
	} {
		for _, attributes := range []int{1, 9} { // With 9, the message is at the limit of ten attributes.
			t.Run(fmt.Sprint(name, ", other attributes: ", attributes), func(t *testing.T) {
				inBubble(t, func(t *testing.T, h *harness) {
					s := h.open(adapter.Config{})
					attrs := values{
						deadletter.AttributeSentAt: stamp, deadletter.AttributeDetail: value("String", "old"),
					}
					for i := range attributes {
						attrs[fmt.Sprint("Name-", i)] = value("String", "v")
					}
					if len(attrs) > 10 {
						delete(attrs, deadletter.AttributeDetail)
					}
					for range 3 {
						h.put(h.queue, "body", attrs)
						m := h.take(s, 1)[0]
						if m.DecodeErr == nil || !strings.Contains(m.DecodeErr.Error(), deadletter.AttributeSentAt) {
							t.Fatalf("got decode error %v, sent at %v, want it rejected for its %s",
								m.DecodeErr, m.SentAt, deadletter.AttributeSentAt)
						}
						l := exhausted()
						l.Detail = ""
						if err := s.DeadLetter(t.Context(), m, l); err != nil {
							t.Fatal(err)
						}
						attrs = h.fetch(h.dead).MessageAttributes
						got := dump(values{deadletter.AttributeSentAt: attrs[deadletter.AttributeSentAt]})
						if got != dump(values{deadletter.AttributeSentAt: stamp}) {
							t.Errorf("got %s, want it unchanged", got)
						}
						if _, stale := attrs[deadletter.AttributeDetail]; stale {
							t.Errorf("got\n%s\nwant the previous detail removed", dump(attrs))
						}
					}
				})
			})
		}
	}
}

// If a dead letter is edited so that its packed attribute becomes invalid, the next dead letter preserves that
// attribute.
func TestInvalidPackedAttributeIsNotOverwritten(t *testing.T) {
	for _, removed := range []int{1, 4} {
		t.Run(fmt.Sprint(10-removed, " attributes kept"), func(t *testing.T) {
			inBubble(t, func(t *testing.T, h *harness) {
				s := h.open(adapter.Config{})
				h.put(h.queue, "body", tenAttrs("X", value("String", "1")))
				m := h.take(s, 1)[0]
				if err := s.DeadLetter(t.Context(), m, exhausted()); err != nil {
					t.Fatal(err)
				}
				edited := h.fetch(h.dead).MessageAttributes
				packed := dump(values{deadletter.AttributePacked: edited[deadletter.AttributePacked]})
				edited["X"] = value("String", "2") // conflicts with the packed value
				for i := range removed {
					delete(edited, fmt.Sprint("A-longer-name-", 9-i))
				}
				h.put(h.queue, "body", edited)
				m = h.take(s, 1)[0]
				if m.DecodeErr == nil {
					t.Fatal("got no decode error, want it rejected: X has two values")
				}
				err := s.DeadLetter(t.Context(), m, exhausted())
				if removed == 1 {
					h.wantStubs(err, m.Body)
					if got := dump(h.joinStubs("work-dead").MessageAttributes); got != dump(edited) {
						t.Errorf("got %s, want %s", got, dump(edited))
					}
					return
				}
				if err != nil {
					t.Fatal(err)
				}
				dead := h.fetch(h.dead)
				got := dump(values{deadletter.AttributePacked: dead.MessageAttributes[deadletter.AttributePacked]})
				if got != packed {
					t.Errorf("got %s\nwant %s", got, packed)
				}
				h.put(h.queue, *dead.Body, dead.MessageAttributes)
				if m = h.take(s, 1)[0]; m.DecodeErr == nil {
					t.Errorf("the redriven message would run as if sent at %v", m.SentAt)
				}
			})
		})
	}
}

// Dead-lettering preserves a malformed send time, along with any packed attribute of the producer.
func TestPackedAttributeSurvivesMalformedSendTime(t *testing.T) {
	const readable = `"Attributes":{"X":{"Type":"String","Value":"v"}}`
	for name, attrs := range map[string]values{
		"malformed separate time": {
			deadletter.AttributePacked: value("String", `{`+readable+`}`),
			deadletter.AttributeSentAt: value("String", "soon"),
		},
		"bad packed time":   {deadletter.AttributePacked: value("String", `{"Claimonce-Sent":"soon",`+readable+`}`)},
		"empty packed time": {deadletter.AttributePacked: value("String", `{"Claimonce-Sent":"",`+readable+`}`)},
		"time packed as a producer attribute": {
			deadletter.AttributePacked: value("String",
				`{"Attributes":{"Claimonce-Sent":{"Type":"String","Value":"2030-01-01T00:00:00Z"}}}`),
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, h *harness) {
				s := h.open(adapter.Config{})
				h.put(h.queue, "body", attrs)
				m := h.take(s, 1)[0]
				if m.DecodeErr == nil {
					t.Fatalf("got SentAt %v, want it rejected", m.SentAt)
				}
				if err := s.DeadLetter(t.Context(), m, exhausted()); err != nil {
					t.Fatal(err)
				}
				got := h.fetch(h.dead).MessageAttributes
				for name, want := range attrs {
					// In this case the packed attribute is valid, so X is unpacked from it.
					if name == deadletter.AttributePacked && len(attrs) > 1 {
						if x := got["X"]; aws.ToString(x.StringValue) != "v" {
							t.Errorf("got\n%s\nwant X restored", dump(got))
						}
						continue
					}
					if dump(values{name: got[name]}) != dump(values{name: want}) {
						t.Errorf("got\n%s\nwant %s unchanged", dump(got), name)
					}
				}
				if _, err := adapter.Restore(got); err == nil {
					t.Error("the dead letter parses successfully, although the original did not")
				}
			})
		})
	}
}

// If a message has both a packed and a separate send time, the earlier one is used.
func TestEarlierOfPackedAndSeparateSendTimesWins(t *testing.T) {
	const early, late = "1999-12-01T00:00:00Z", "1999-12-31T00:00:00Z"
	for packed, beside := range map[string]string{
		`{"Claimonce-Reason":"x"}`:           early,
		`{"Claimonce-Sent":"` + late + `"}`:  early,
		`{"Claimonce-Sent":"` + early + `"}`: late,
	} {
		inBubble(t, func(t *testing.T, h *harness) {
			s := h.open(adapter.Config{})
			h.put(h.queue, "body", values{
				deadletter.AttributeSentAt: value("String", beside),
				deadletter.AttributePacked: value("String", packed),
			})
			m := h.take(s, 1)[0]
			if want := time.Date(1999, 12, 1, 0, 0, 0, 0, time.UTC); !m.SentAt.Equal(want) || m.DecodeErr != nil {
				t.Errorf("%s and %s: got SentAt %v, error %v, want %v", packed, beside, m.SentAt, m.DecodeErr, want)
			}
		})
	}
}
