package sqs_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs"

	adapter "github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/internal/testkit/iamtest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// joinStubs reassembles a message from the stubs in a dead-letter queue.
func (h *harness) joinStubs(queue string) (in sqs.SendMessageInput) {
	h.t.Helper()
	var text []byte
	stubs := h.server.Messages(queue)
	for i, m := range stubs {
		if a := m.Attributes; !strings.HasSuffix(a[deadletter.AttributeStub], fmt.Sprintf(" %d/%d", i+1, len(stubs))) ||
			a[deadletter.AttributeReason] == "" || a[deadletter.AttributeSentAt] == "" ||
			a[deadletter.AttributeIdentity] == "" {
			h.t.Errorf("got %v, want the part's number, the reason, the time and the identity", a)
		}
		text = append(text, m.Body...)
	}
	if err := json.Unmarshal(text, &in); err != nil {
		h.t.Fatal(err)
	}
	return in
}

// wantStubs checks that the message has left the queue, and that its stubs hold the whole body.
func (h *harness) wantStubs(err error, body []byte) {
	h.t.Helper()
	if err != nil {
		h.t.Fatal(err)
	}
	if got := *h.joinStubs("work-dead").MessageBody; got != string(body) {
		h.t.Errorf("got a body of %d bytes, want the %d that were sent", len(got), len(body))
	}
	h.wantLeft(0)
}

func TestUncopyableMessageDoesNotBlockFIFOGroup(t *testing.T) {
	forged := func(name, kind, v string) values {
		text := fmt.Sprintf(`{"Attributes":{%q:{"Type":%q,"Value":"%s"}}}`, name, kind, v)
		return values{deadletter.AttributePacked: value("String", text), "Logo": value("Binary.png", "\x00\xff")}
	}
	for name, c := range map[string]struct {
		body  string
		attrs values
	}{
		"1 MiB":             {strings.Repeat("鍵", 1<<20/3), nil},
		"no free attribute": {"body", tenAttrs(deadletter.AttributePacked, value("String", "{"))},
		"forged name":       {"body", forged("AWS.x", "String", "v")},
		"forged type":       {"body", forged("X", "Other", "v")},
		"forged number":     {"body", forged("X", "Number", "v")},
		"forged empty":      {"body", forged("X", "String", "")},
		"forged character":  {"body", forged("X", "String", `\u0000`)},
	} {
		t.Run(name, func(t *testing.T) {
			inFIFO(t, func(t *testing.T, h *harness) {
				s := h.open(adapter.Config{})
				if _, err := h.client.SendMessage(t.Context(), &sqs.SendMessageInput{
					QueueUrl: &h.queue, MessageBody: &c.body, MessageAttributes: c.attrs,
					MessageGroupId: aws.String("g"), MessageDeduplicationId: aws.String("1"),
				}); err != nil {
					t.Fatal(err)
				}
				if err := s.DeadLetter(t.Context(), h.take(s, 1)[0], exhausted()); err != nil {
					t.Fatal(err)
				}
				h.sendTo("g", "good")
				if got := h.take(s, 1)[0].Body; string(got) != "good" {
					t.Errorf("got %.20q, want the group's next message", got)
				}
				got := h.joinStubs("work-dead.fifo")
				if *got.MessageBody != c.body || dump(got.MessageAttributes) != dump(c.attrs) {
					t.Errorf("got %d bytes with %s, want the original body and attributes",
						len(*got.MessageBody), dump(got.MessageAttributes))
				}
			})
		})
	}
}

func TestStubNeverRuns(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s := h.open(adapter.Config{})
		attrs := values{deadletter.AttributeStub: value("String", "id 1/1")}
		for pass := range 2 {
			h.put(h.queue, "{}", attrs)
			m := h.take(s, 1)[0]
			if err := s.DeadLetter(t.Context(), m, exhausted()); err != nil || m.DecodeErr == nil {
				t.Fatalf("pass %d: got %v and decode error %v, want only a decode error", pass, err, m.DecodeErr)
			}
			attrs = h.fetch(h.dead).MessageAttributes
		}
	})
}

func TestMessageStaysUntilAllStubsAreSent(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s := h.open(adapter.Config{})
		m := h.sendWith(s, 0, "body")
		h.server.Inject(awstest.FailBefore("SendMessage", http.StatusBadRequest, "InvalidParameterValue"))
		if err := s.DeadLetter(t.Context(), m, exhausted()); err == nil {
			t.Error("got no error, want the rejection")
		}
		h.wantKept(0)
	})
}

func TestReservedAttributeNamesAreCaseInsensitive(t *testing.T) {
	for name, v := range map[string]string{
		"claimonce-sent": "1999-12-01T00:00:00Z", "CLAIMONCE-DEAD-LETTER": `{"Claimonce-Sent":"1999-12-01T00:00:00Z"}`,
	} {
		attrs := values{name: value("String", v), deadletter.AttributeSentAt: value("String", "2030-01-01T00:00:00Z")}
		sent, _ := adapter.FirstSent(attrs)
		if rest, err := adapter.Restore(attrs); err != nil || len(rest) != 0 || sent.Year() != 1999 {
			t.Errorf("%s: got %s at %v, %v, want no attributes, in 1999", name, dump(rest), sent, err)
		}
	}
}

func TestTinyDeadLetterQueueIsNotFlooded(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		s := h.open(adapter.Config{DeadLetterURL: h.makeQueue("tiny", map[string]string{"MaximumMessageSize": "1024"})})
		err := s.DeadLetter(t.Context(), h.sendWith(s, 0, strings.Repeat("x", 10_000)), exhausted())
		if !errors.Is(err, queue.ErrNoDeadLetterQueue) || !strings.Contains(err.Error(), "MaximumMessageSize") {
			t.Errorf("got %v, want advice to raise MaximumMessageSize", err)
		}
		if n := len(h.server.Messages("tiny")); n != 0 {
			t.Errorf("got %d stubs, want none", n)
		}
		h.wantKept(0)
	})
}

func TestTerraformQueueDeadLettersLargestMessageIntact(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		h.queue = iamtest.CreateQueuesLikeTerraform(t, h.client, "pay")
		body := strings.Repeat("x", 1<<20-8<<10+1)
		in := &sqs.SendMessageInput{QueueUrl: &h.queue, MessageBody: &body}
		if _, err := h.client.SendMessage(t.Context(), in); err == nil {
			t.Fatalf("the queue accepts %d bytes, want a lower limit", len(body))
		}
		s := h.open(adapter.Config{})
		err := s.DeadLetter(t.Context(), h.sendWith(s, 0, body[1:]), exhausted())
		if dead := h.server.Messages("pay-dlq"); err != nil || len(dead) != 1 || dead[0].Body != body[1:] {
			t.Errorf("got %d dead letters and %v, want one complete copy", len(dead), err)
		}
	})
}
