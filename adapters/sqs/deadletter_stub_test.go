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
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/internal/testkit/policytest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue"
)

// joinStubs puts a message together from the stubs in a dead-letter queue.
func (r *rig) joinStubs(queue string) (in sqs.SendMessageInput) {
	r.t.Helper()
	var text []byte
	stubs := r.server.Messages(queue)
	for i, m := range stubs {
		if a := m.Attributes; !strings.HasSuffix(a[deadletter.AttributeStub], fmt.Sprintf(" %d/%d", i+1, len(stubs))) ||
			a[deadletter.AttributeReason] == "" || a[deadletter.AttributeSent] == "" ||
			a[deadletter.AttributeIdentity] == "" {
			r.t.Errorf("got %v, want the part's number, the reason, the time and the identity", a)
		}
		text = append(text, m.Body...)
	}
	if err := json.Unmarshal(text, &in); err != nil {
		r.t.Fatal(err)
	}
	return in
}

// wantStubs checks that the message has left the queue, and that its stubs hold the whole body.
func (r *rig) wantStubs(err error, body []byte) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
	if got := *r.joinStubs("work-dead").MessageBody; got != string(body) {
		r.t.Errorf("got a body of %d bytes, want the %d that were sent", len(got), len(body))
	}
	r.wantLeft(0)
}

func TestSEC02_NoMessageHoldsItsGroup(t *testing.T) {
	forged := func(name, kind, v string) values {
		text := fmt.Sprintf(`{"Attributes":{%q:{"Type":%q,"Value":"%s"}}}`, name, kind, v)
		return values{deadletter.AttributeFolded: value("String", text), "Logo": value("Binary.png", "\x00\xff")}
	}
	for name, c := range map[string]struct {
		body  string
		attrs values
	}{
		"1 MiB":            {strings.Repeat("鍵", 1<<20/3), nil},
		"no place":         {"body", ten(deadletter.AttributeFolded, value("String", "{"))},
		"forged name":      {"body", forged("AWS.x", "String", "v")},
		"forged type":      {"body", forged("X", "Other", "v")},
		"forged number":    {"body", forged("X", "Number", "v")},
		"forged empty":     {"body", forged("X", "String", "")},
		"forged character": {"body", forged("X", "String", `\u0000`)},
	} {
		t.Run(name, func(t *testing.T) {
			inFIFO(t, func(t *testing.T, r *rig) {
				s := r.open(adapter.Config{})
				if _, err := r.client.SendMessage(t.Context(), &sqs.SendMessageInput{
					QueueUrl: &r.queue, MessageBody: &c.body, MessageAttributes: c.attrs,
					MessageGroupId: aws.String("g"), MessageDeduplicationId: aws.String("1"),
				}); err != nil {
					t.Fatal(err)
				}
				if err := s.DeadLetter(t.Context(), r.take(s, 1)[0], exhausted()); err != nil {
					t.Fatal(err)
				}
				r.sendTo("g", "good")
				if got := r.take(s, 1)[0].Body; string(got) != "good" {
					t.Errorf("got %.20q, want the group's next message", got)
				}
				got := r.joinStubs("work-dead.fifo")
				if *got.MessageBody != c.body || told(got.MessageAttributes) != told(c.attrs) {
					t.Errorf("got %d bytes with %s, want all that was sent",
						len(*got.MessageBody), told(got.MessageAttributes))
				}
			})
		})
	}
}

func TestSEC02_StubNeverRuns(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		s := r.open(adapter.Config{})
		attrs := values{deadletter.AttributeStub: value("String", "id 1/1")}
		for pass := range 2 {
			r.put(r.queue, "{}", attrs)
			m := r.take(s, 1)[0]
			if err := s.DeadLetter(t.Context(), m, exhausted()); err != nil || m.Fault == nil {
				t.Fatalf("pass %d: got %v and fault %v, want it refused and dead-lettered", pass, err, m.Fault)
			}
			attrs = r.fetch(r.dead).MessageAttributes
		}
	})
}

func TestSEC02_MessageStaysUntilAllStubsAreSent(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		s := r.open(adapter.Config{})
		m := r.sendWith(s, 0, "body")
		r.server.Inject(awstest.FailBefore("SendMessage", http.StatusBadRequest, "InvalidParameterValue"))
		if err := s.DeadLetter(t.Context(), m, exhausted()); err == nil {
			t.Error("got no error, want the refusal")
		}
		r.wantKept(0)
	})
}

func TestUSR14_OwnAttributesIgnoreCase(t *testing.T) {
	for name, v := range map[string]string{
		"claimonce-sent": "1999-12-01T00:00:00Z", "CLAIMONCE-DEAD-LETTER": `{"Claimonce-Sent":"1999-12-01T00:00:00Z"}`,
	} {
		attrs := values{name: value("String", v), deadletter.AttributeSent: value("String", "2030-01-01T00:00:00Z")}
		sent, _ := adapter.FirstSent(attrs)
		if rest, err := adapter.Restore(attrs); err != nil || len(rest) != 0 || sent.Year() != 1999 {
			t.Errorf("%s: got %s at %v, %v, want no attributes, in 1999", name, told(rest), sent, err)
		}
	}
}

func TestSEC02_TinyDeadLetterQueueIsNotFlooded(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		s := r.open(adapter.Config{DeadLetterURL: r.makeQueue("tiny", map[string]string{"MaximumMessageSize": "1024"})})
		err := s.DeadLetter(t.Context(), r.sendWith(s, 0, strings.Repeat("x", 10_000)), exhausted())
		if !errors.Is(err, queue.ErrNoDeadLetter) || !strings.Contains(err.Error(), "MaximumMessageSize") {
			t.Errorf("got %v, want what to do", err)
		}
		if n := len(r.server.Messages("tiny")); n != 0 {
			t.Errorf("got %d stubs, want none", n)
		}
		r.wantKept(0)
	})
}

func TestSEC02_LargestMessageOfTheTerraformQueueIsCopiedWhole(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.queue = policytest.MakeQueues(t, r.client, "pay")
		body := strings.Repeat("x", 1<<20-8<<10+1)
		in := &sqs.SendMessageInput{QueueUrl: &r.queue, MessageBody: &body}
		if _, err := r.client.SendMessage(t.Context(), in); err == nil {
			t.Fatalf("the queue accepts %d bytes, want one less at most", len(body))
		}
		s := r.open(adapter.Config{})
		err := s.DeadLetter(t.Context(), r.sendWith(s, 0, body[1:]), exhausted())
		if dead := r.server.Messages("pay-dlq"); err != nil || len(dead) != 1 || dead[0].Body != body[1:] {
			t.Errorf("got %d dead letters and %v, want one whole copy", len(dead), err)
		}
	})
}
