//go:build integration

package sqs_test

import (
	"encoding/xml"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"

	adapter "github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/internal/testkit/accounttest"
	"github.com/claimonce/claimonce/queue"
)

type snsResult struct {
	Topic string `xml:"CreateTopicResult>TopicArn"`
}

// sns calls an SNS action using the query protocol. The test server serves SNS on the same endpoint as SQS.
// https://docs.aws.amazon.com/sns/latest/api/CommonParameters.html
func sns(t *testing.T, action string, fields url.Values) (result snsResult) {
	t.Helper()
	fields.Set("Action", action)
	fields.Set("Version", "2010-03-31")
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost,
		os.Getenv("CLAIMONCE_SQS_ENDPOINT"), strings.NewReader(fields.Encode()))
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	// The server uses this header to route the request to SNS, but does not verify the signature.
	req.Header.Set("Authorization",
		"AWS4-HMAC-SHA256 Credential=test/20260101/us-east-1/sns/aws4_request, SignedHeaders=host, Signature=none")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = resp.Body.Close() }()
	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		t.Fatalf("%s: %d %s, %v; does the server serve SNS too?", action, resp.StatusCode, body, err)
	}
	if err := xml.Unmarshal(body, &result); err != nil {
		t.Fatalf("%s: %v in %s", action, err, body)
	}
	return result
}

// subscribe subscribes the harness's queue to topic.
func (h *harness) subscribe(topic string, raw bool) {
	h.t.Helper()
	sns(h.t, "Subscribe", url.Values{
		"TopicArn": {topic}, "Protocol": {"sqs"}, "Endpoint": {h.arnOf(h.queue)}, "ReturnSubscriptionArn": {"true"},
		"Attributes.entry.1.key": {"RawMessageDelivery"}, "Attributes.entry.1.value": {fmt.Sprint(raw)},
	})
}

func publish(t *testing.T, topic, body string, attributes values) {
	t.Helper()
	fields := url.Values{"TopicArn": {topic}, "Message": {body}}
	n := 0
	for name, v := range attributes {
		n++
		entry := fmt.Sprintf("MessageAttributes.entry.%d.", n)
		fields.Set(entry+"Name", name)
		fields.Set(entry+"Value.DataType", aws.ToString(v.DataType))
		fields.Set(entry+"Value.StringValue", aws.ToString(v.StringValue))
	}
	sns(t, "Publish", fields)
}

func attributesOf(m *queue.Message) string {
	var all []string
	for _, a := range m.Attributes {
		all = append(all, fmt.Sprintf("%s %q binary %v", a.Name, a.Value, a.Binary))
	}
	return strings.Join(sorted(all), "\n")
}

// A third-party SNS server delivers one message raw to one queue and in a notification envelope to another. Both must
// decode to the same body and attributes.
func TestServerRawAndWrappedSNSMessagesDecodeIdentically(t *testing.T) {
	accounttest.EmulatorOnly(t, "it does not sign its SNS requests")
	t.Parallel()
	wrapped, raw := newServerHarness(t), newServerHarness(t)
	topic := sns(t, "CreateTopic", url.Values{"Name": {queueNameOf(wrapped.queue)}}).Topic
	wrapped.subscribe(topic, false)
	raw.subscribe(topic, true)
	const body = "{\"amount\": 42.50, \"note\": \"ключ <&> \\u00e9 \\\"quoted\\\"\"}\n"
	// Binary attributes are not tested, because ministack leaves their value empty in a notification and moto cannot
	// deliver them raw. Both servers preserve the other types.
	sent := values{queue.DefaultKeyAttribute: value("String", "key-1"), "Count": value("Number", "7")}
	before := time.Now().Add(-5 * time.Second)
	publish(t, topic, body, sent)

	a := wrapped.take(wrapped.open(adapter.Config{Envelope: adapter.SNS}), 1)[0]
	b := raw.take(raw.open(adapter.Config{Envelope: adapter.SNS}), 1)[0]
	want := "Count \"7\" binary false\nIdempotency-Key \"key-1\" binary false"
	for name, m := range map[string]*queue.Message{"notification": a, "raw": b} {
		if string(m.Body) != body || m.DecodeErr != nil || m.Hint != "" {
			t.Errorf("%s: got body %q, DecodeErr %v, hint %q, want %q", name, m.Body, m.DecodeErr, m.Hint, body)
		}
		if got := attributesOf(m); got != want {
			t.Errorf("%s: got attributes\n%s\nwant\n%s", name, got, want)
		}
		if m.SentAt.Before(before) || m.SentAt.After(time.Now().Add(5*time.Second)) {
			t.Errorf("%s: got SentAt %v, want approximately the current time", name, m.SentAt)
		}
	}
}

// If Config.Envelope is not set, an SNS notification has no key, and its Hint suggests using sqs.SNS.
func TestServerSNSMessageGetsHintIfEnvelopeIsNotConfigured(t *testing.T) {
	accounttest.EmulatorOnly(t, "it does not sign its SNS requests")
	t.Parallel()
	h := newServerHarness(t)
	topic := sns(t, "CreateTopic", url.Values{"Name": {queueNameOf(h.queue)}}).Topic
	h.subscribe(topic, false)
	publish(t, topic, `{"amount":1}`, values{queue.DefaultKeyAttribute: value("String", "key-1")})
	m := h.take(h.open(adapter.Config{}), 1)[0]
	if _, ok, err := m.Attribute(queue.DefaultKeyAttribute); ok || err != nil || !strings.Contains(m.Hint, "sqs.SNS") {
		t.Errorf("got key %v, %v, hint %q, want no key and a hint that mentions sqs.SNS", ok, err, m.Hint)
	}
}

func queueNameOf(queueURL string) string { return queueURL[strings.LastIndexByte(queueURL, '/')+1:] }
