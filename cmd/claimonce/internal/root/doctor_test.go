package root_test

import (
	"bytes"
	"context"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	ddb "github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/aws/sqsconfig"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// A sqsEnv is a fixture for a queue and its dead-letter queue. Its defaults pass doctor's checks, and a test can change
// them before calling open.
type sqsEnv struct {
	*harness

	queue, dead map[string]string
	receives    string
	suffix      string
}

func newSQSEnv(h *harness) *sqsEnv {
	return &sqsEnv{
		harness: h, receives: "100",
		queue: map[string]string{
			"VisibilityTimeout": "60", "MessageRetentionPeriod": "345600", "MaximumMessageSize": "1040384",
		},
		dead: map[string]string{"MessageRetentionPeriod": "1209600"},
	}
}

func (w *sqsEnv) open() string {
	w.t.Helper()
	client := awssqs.NewFromConfig(w.aws())
	create := func(name string, attrs map[string]string) string {
		out, err := client.CreateQueue(w.t.Context(), &awssqs.CreateQueueInput{QueueName: &name, Attributes: attrs})
		if err != nil {
			w.t.Fatal(err)
		}
		return *out.QueueUrl
	}
	if w.receives != "" {
		dead, err := sqsconfig.GetAttributes(w.t.Context(), client, create("refunds-dlq"+w.suffix, w.dead))
		if err != nil {
			w.t.Fatal(err)
		}
		w.queue["RedrivePolicy"] = `{"deadLetterTargetArn":"` +
			dead["QueueArn"] + `","maxReceiveCount":"` + w.receives + `"}`
	}
	return create("refunds"+w.suffix, w.queue)
}

func (w *sqsEnv) send(pairs ...string) {
	w.t.Helper()
	attrs := map[string]types.MessageAttributeValue{}
	for i := 0; i < len(pairs); i += 2 {
		attrs[pairs[i]] = types.MessageAttributeValue{DataType: aws.String("String"), StringValue: &pairs[i+1]}
	}
	_, err := awssqs.NewFromConfig(w.aws()).SendMessage(w.t.Context(), &awssqs.SendMessageInput{
		QueueUrl:    aws.String("http://aws.invalid/000000000000/refunds"),
		MessageBody: aws.String("1"), MessageAttributes: attrs,
	})
	if err != nil {
		w.t.Fatal(err)
	}
}

// setAttr sets an attribute directly in DynamoDB, as another program might, creating the item if it does not exist.
func (w *sqsEnv) setAttr(id, name string, value ddb.AttributeValue) {
	w.t.Helper()
	_, err := dynamodb.NewFromConfig(w.aws()).UpdateItem(w.t.Context(), &dynamodb.UpdateItemInput{
		TableName:        aws.String("claimonce"),
		Key:              map[string]ddb.AttributeValue{"id": &ddb.AttributeValueMemberS{Value: id}},
		UpdateExpression: aws.String("SET #n = :v"), ExpressionAttributeNames: map[string]string{"#n": name},
		ExpressionAttributeValues: map[string]ddb.AttributeValue{":v": value},
	})
	if err != nil {
		w.t.Fatal(err)
	}
}

// skewClock returns a response rewriter that simulates clock skew by shifting the Date header.
func skewClock(ahead time.Duration) func(http.Header, []byte) []byte {
	return func(header http.Header, body []byte) []byte {
		header.Set("Date", time.Now().Add(ahead).UTC().Format(http.TimeFormat))
		return body
	}
}

// fakeInFlight returns a response rewriter that makes SQS report n messages in flight in the worker's queue.
func fakeInFlight(n int) func(http.Header, []byte) []byte {
	const count = `"ApproximateNumberOfMessagesNotVisible":"`
	return func(_ http.Header, body []byte) []byte {
		if !bytes.Contains(body, []byte(`"RedrivePolicy"`)) { // the dead-letter queue
			return body
		}
		return bytes.Replace(body, []byte(count+`0"`), []byte(count+strconv.Itoa(n)+`"`), 1)
	}
}

// Each case introduces at most one misconfiguration, which must be the only error that doctor reports.
func TestDoctorReportsEachMisconfiguration(t *testing.T) {
	basetest.SkipIfShort(t)
	const key = queue.DefaultKeyAttribute
	for name, c := range map[string]struct {
		plant func(w *sqsEnv) // runs before the queues are created
		after func(w *sqsEnv)
		flags string
		says  string // expected error text, or empty if there should be no findings
	}{
		"no problems":          {},
		"no dead-letter queue": {plant: func(w *sqsEnv) { w.receives = "" }, says: "has no dead-letter queue"},
		"low maxReceiveCount":  {plant: func(w *sqsEnv) { w.receives = "3" }},
		"short retention": {
			plant: func(w *sqsEnv) { w.queue["MessageRetentionPeriod"] = "3600" }, says: "an overnight outage",
		},
		"short dead-letter retention": {
			plant: func(w *sqsEnv) { w.dead["MessageRetentionPeriod"] = "86400" }, says: "may expire immediately",
		},
		"longest retention on both": {plant: func(w *sqsEnv) { w.queue["MessageRetentionPeriod"] = "1209600" }},
		"dead-letter queue deleted": {after: func(w *sqsEnv) {
			in := &awssqs.DeleteQueueInput{QueueUrl: aws.String("http://aws.invalid/000000000000/refunds-dlq")}
			if _, err := awssqs.NewFromConfig(w.aws()).DeleteQueue(w.t.Context(), in); err != nil {
				w.t.Fatal(err)
			}
		}, says: "the dead-letter queue cannot be read"},
		"dead-letter size limit too low": {
			plant: func(w *sqsEnv) { w.dead["MaximumMessageSize"] = "1024" }, says: "a large message does not fit",
		},
		"window too short":   {flags: "--window 10d", says: "must exceed the longest redelivery of 14 days"},
		"lease too short":    {flags: "--lease 50ms", says: "Lease is 50ms"},
		"skew limit too low": {flags: "--max-clock-skew 1s", says: "MaxClockSkew is 1s"},
		"no such table":      {flags: "--table none", says: "there is no such table"},
		"no such queue":      {flags: "--queue none", says: "there is no queue none"},
		"clock ahead": {
			after: func(w *sqsEnv) { w.rewriteResponse = skewClock(-time.Minute) }, says: "and the store differ by",
		},
		"clock behind": {
			after: func(w *sqsEnv) { w.rewriteResponse = skewClock(time.Minute) }, says: "and the store differ by",
		},
		"clock a little ahead": {after: func(w *sqsEnv) { w.rewriteResponse = skewClock(-3 * time.Second) }},
		"many in flight": {
			after: func(w *sqsEnv) { w.rewriteResponse = fakeInFlight(96_001) },
			says:  "96001 messages are in flight, and SQS stops delivering at 120000",
		},
		"some in flight": {after: func(w *sqsEnv) { w.rewriteResponse = fakeInFlight(96_000) }},
		"expiry in milliseconds": {after: func(w *sqsEnv) {
			w.seed("order-1", false, nil)
			w.setAttr("4:acme6:refundorder-1", "expires_at", &ddb.AttributeValueMemberN{Value: "4102444800000"})
		}, says: "1 of 1 sampled items cannot be read, such as tenant \"acme\", operation \"refund\", " +
			"key \"order-1\": " +
			"its expires_at is not a time in whole seconds"},
		"corrupt record": {after: func(w *sqsEnv) {
			w.seed("order-1", false, nil)
			w.setAttr("4:acme6:refundorder-1", "co_state", &ddb.AttributeValueMemberS{Value: "DONE"})
		}, says: "its co_state has an unknown value"},
		"no key": {
			after: func(w *sqsEnv) { w.send("Other", "k") }, flags: "--sample --key-attribute " + key,
			says: "1 of 1 messages would be rejected: idempotency_key_missing",
		},
		"malformed key": {
			after: func(w *sqsEnv) { w.send(key, `"k"`) }, flags: "--sample", says: "send the key without quotes",
		},
		"no tenant": {
			after: func(w *sqsEnv) { w.send(key, "k") },
			flags: "--sample --tenant-attribute Tenant", says: "no attribute Tenant",
		},
		"key is a trace ID": {
			after: func(w *sqsEnv) { w.send(key, "4bf92f35", "traceparent", "00-4bf92f35-00f067aa-01") },
			flags: "--sample", says: "the same as the attribute traceparent",
		},
		"key is a message id": {
			after: func(w *sqsEnv) {
				w.send(key, "01JGFJJZ008H7ZJ5M0C3V4T6QX", "message_id", "01JGFJJZ008H7ZJ5M0C3V4T6QX")
			},
			flags: "--sample", says: "the same as the attribute message_id",
		},
		"key is an order ID": {after: func(w *sqsEnv) {
			w.send(key, "01JGFJJZ008H7ZJ5M0C3V4T6QX", "order_id", "01JGFJJZ008H7ZJ5M0C3V4T6QX", "idempotency_key",
				"01JGFJJZ008H7ZJ5M0C3V4T6QX", queue.DefaultCreatedAtAttribute, "2000-01-01T00:00:00Z")
		}, flags: "--sample"},
		"message too old": {
			after: func(w *sqsEnv) { w.send(key, "k", queue.DefaultCreatedAtAttribute, "1999-12-01T00:00:00Z") },
			flags: "--sample", says: "older_than_window",
		},
		"time without a zone": {
			after: func(w *sqsEnv) { w.send(key, "k", queue.DefaultCreatedAtAttribute, "2000-01-01T00:00:00.5") },
			flags: "--sample", says: "has no time zone; keep the key",
		},
		"good messages": {
			after: func(w *sqsEnv) { w.send(key, "k", queue.DefaultCreatedAtAttribute, "2000-01-01T00:00:00Z") },
			flags: "--sample",
		},
	} {
		t.Run(name, func(t *testing.T) {
			withCLI(t, func(t *testing.T, h *harness) {
				w := newSQSEnv(h)
				if c.plant != nil {
					c.plant(w)
				}
				w.open()
				if c.after != nil {
					c.after(w)
				}
				code, out, errs := h.run("doctor --json -o refund --queue refunds " + c.flags)
				var wrong []string
				for _, f := range findings(t, out) {
					if f.IsError {
						wrong = append(wrong, f.Problem)
					}
				}
				switch {
				case c.says == "" && (code != 0 || out != ""):
					t.Errorf("exit %d, %s%s; want no findings", code, out, errs)
				case c.says != "" && (code != exitFailed || len(wrong) != 1 || !strings.Contains(wrong[0], c.says)):
					t.Errorf("exit %d, found %q %s; want exactly one error: %s", code, wrong, errs, c.says)
				}
				time.Sleep(time.Hour) // Wait for any sampled message to become visible again.
				got := len(h.server.Messages("refunds"))
				if c.after != nil && c.flags != "" && strings.Contains(c.flags, "--sample") && got != 1 {
					t.Errorf("%d messages are left, want the sampled message to remain", got)
				}
			})
		})
	}
}

func TestDoctorAcceptsQueuesWithAWSDefaults(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		w := newSQSEnv(h)
		w.receives = "10"
		clear(w.queue)
		clear(w.dead)
		w.open()
		wantTexts(t, h.exec("doctor -o refund --queue refunds", exitOK), "note:  the dead-letter queue keeps messages")
	})
}

// EventBridge can deliver to a FIFO queue only with this setting, so it is not an error.
func TestDoctorWarnsOfContentBasedDeduplication(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		w := newSQSEnv(h)
		w.suffix, w.queue["FifoQueue"], w.dead["FifoQueue"] = ".fifo", "true", "true"
		w.queue["ContentBasedDeduplication"] = "true"
		w.open()
		wantTexts(t, h.exec("doctor -o refund --queue refunds.fifo", exitOK), "deduplicates by content")
	})
}

// Items that another program stores in the table are harmless, so doctor does not report them.
func TestDoctorIgnoresForeignItems(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		w := newSQSEnv(h)
		w.open()
		w.setAttr("order-1", "status", &ddb.AttributeValueMemberS{Value: "DONE"})
		w.setAttr("order-2", "expires_at", &ddb.AttributeValueMemberN{Value: "4102444800000"})
		got := findings(t, h.exec("doctor --json -o refund --queue refunds", 0))
		if len(got) > 0 {
			t.Errorf("got %+v, want no finding", got)
		}
	})
}

// Doctor reports a disabled TTL because a worker only mentions it in its log.
func TestDoctorWarnsIfTTLIsOff(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		newSQSEnv(h).open()
		h.rewriteResponse = func(header http.Header, body []byte) []byte {
			header.Del("X-Amz-Crc32")
			return bytes.Replace(body, []byte(`"ENABLED"`), []byte(`"DISABLED"`), 1)
		}
		got := findings(t, h.exec("doctor --json -o refund --queue refunds", 0))
		if len(got) != 1 || !strings.Contains(got[0].Problem, "TTL is off") {
			t.Errorf("got %+v, want a warning about TTL", got)
		}
	})
}

// An unreachable server must not be reported as a missing queue.
func TestDoctorDistinguishesUnreachableServerFromMissingQueue(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		newSQSEnv(h).open()
		out := h.exec("doctor -o refund --queue none", exitFailed)
		wantTexts(t, out, "there is no queue none at http://aws.invalid", "region (eu-west-1)")
		h.offline = true
		for _, queue := range []string{"refunds", "http://aws.invalid/000000000000/refunds"} {
			out := h.exec("doctor -o refund --queue "+queue, exitFailed)
			if !strings.Contains(out, "SQS at http://aws.invalid is unreachable") ||
				strings.Contains(out, "no queue") {
				t.Errorf("got %s, want the server reported as unreachable", out)
			}
		}
	})
}

// A misspelled operation name would pass every other check.
func TestDoctorWarnsAboutUnrecognizedOperationName(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		newSQSEnv(h).open()
		h.seed("order-1", false, nil)
		out := h.exec("doctor -o refnud --queue refunds", 0)
		if !strings.Contains(out, `has the operation "refnud"; found refund`) {
			t.Errorf("got %s, want a warning about the name", out)
		}
		want := "checks passed: the queue refunds, its dead letters, this machine's clock, the table claimonce, " +
			"the operation's name\noptional checks not run: messages (--sample)"
		if out := h.exec("doctor -o refund --queue refunds", 0); !strings.HasPrefix(out, want) {
			t.Errorf("got %s, want %s", out, want)
		}
	})
}

// A new worker writes reconciler checkpoints under the name of its first operation, even before it receives a message.
func TestDoctorDoesNotMistakeCheckpointForRecord(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		newSQSEnv(h).open()
		client := h.dedupeClient(dedupe.Config{})
		reconciler, err := reconcile.New(client, "mail", dedupe.AtLeastOnce(),
			reconcile.Config{ScanInterval: time.Second})
		if err == nil {
			err = reconciler.RunOnce(t.Context())
		}
		if err != nil {
			t.Fatal(err)
		}
		if got := findings(t, h.exec("doctor --json -o refund --queue refunds", 0)); len(got) != 0 {
			t.Errorf("got %+v, want no finding in a table without records", got)
		}
	})
}

func TestDoctorWarnsIfMessagesCanExpireWhileTheyWaitForTheSearch(t *testing.T) {
	for retention, want := range map[string]bool{"3600": true, "86400": false} {
		withCLI(t, func(t *testing.T, h *harness) {
			w := newSQSEnv(h)
			w.queue["MessageRetentionPeriod"] = retention
			w.open()
			_, out, _ := h.run("doctor --json -o refund --queue refunds")
			basetest.WantEqual(t, "warning at "+retention+" s", strings.Contains(out, "a dead letter first"), want)
		})
	}
}

func TestDoctorDoesNotCountAPaymentThatWaitsForTheSearch(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		newSQSEnv(h).open()
		recovery := reconcile.Lookup(time.Minute, func(context.Context, reconcile.Query) (string, bool, error) {
			return "", false, nil
		})
		for range 2 { // The second call runs the first lookup.
			key := dedupe.Key{Tenant: h.tenant, Operation: "refund", ID: "lost"}
			reply, _ := dedupe.Do(t.Context(), h.dedupeClient(dedupe.Config{}), key, []byte("null"), recovery,
				func(ctx context.Context, op *dedupe.Operation) (string, error) {
					return dedupe.Step(ctx, op, "refund", func(context.Context, string) (string, error) {
						return "", errReset
					})
				})
			time.Sleep(min(reply.RetryAfter, 5*time.Minute))
		}
		if out := h.exec("doctor -o refund --queue refunds", 0); strings.Contains(out, "attention") {
			t.Errorf("got %s, want nothing that needs attention", out)
		}
		wantTexts(t, h.exec("list", 0), "unknown, not found yet", "resend at ")
		wantTexts(t, h.exec("inspect -o refund lost", 0), "resend at ")
	})
}

// Listing the operations that need attention takes many pages, most of them empty, so doctor must not stop at the first
// empty page.
func TestDoctorReportsOperationsThatNeedAttention(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		newSQSEnv(h).open()
		h.seed("lost", true, errReset)
		if out := h.exec("doctor -o refund --queue refunds", 0); !strings.Contains(out, "1 operation needs attention") {
			t.Errorf("got %s, want it to report the operation that needs attention", out)
		}
	})
}

func TestDoctorPrintsAReadableReport(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		w := newSQSEnv(h)
		w.receives, w.queue["VisibilityTimeout"] = "28", "3600"
		w.open()
		w.exec("doctor -o refund --queue refunds", 0)
		w.exec("doctor -o refund --queue refunds --window 3d", exitFailed)
		w.golden("doctor")
	})
}

func TestDoctorRecommendsSizeHeadroomForDeadLetterAttributes(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		w := newSQSEnv(h)
		w.queue["MaximumMessageSize"] = "1048576"
		w.open()
		const want = "set the queue's MaximumMessageSize to 1040384"
		if _, out, _ := w.run("doctor -o refund --queue refunds"); !strings.Contains(out, want) {
			t.Errorf("got %s, want it to say %q", out, want)
		}
	})
}

// On Kafka, --sample checks the topic's latest records just as it checks SQS messages, without joining a consumer
// group.
func TestDoctorSamplesATopic(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		client, brokers := openTopics(h, "refunds", "refunds.dead")
		line := "doctor --json -o refund --topic refunds --dead-letters refunds.dead --sample --brokers " + brokers
		if got := findings(t, h.exec(line, 0)); len(got) != 1 || !strings.Contains(got[0].Problem, "refunds is empty") {
			t.Errorf("an empty topic: got %+v", got)
		}
		send := func(n int, headers ...string) {
			t.Helper()
			for range n {
				record := &kgo.Record{Topic: "refunds", Value: []byte("1")}
				for i := 0; i < len(headers); i += 2 {
					record.Headers = append(record.Headers,
						kgo.RecordHeader{Key: headers[i], Value: []byte(headers[i+1])})
				}
				if err := client.ProduceSync(t.Context(), record).FirstErr(); err != nil {
					t.Fatal(err)
				}
			}
		}
		const key, uuid = queue.DefaultKeyAttribute, "0b7e3c2a-5c0f-4c8e-9a50-2f6f0a7f1c11"
		send(30) // older records, which fall outside the sample
		send(10, key, uuid, "order_id", uuid, queue.DefaultCreatedAtAttribute, "2000-01-01T00:00:00Z")
		if out := h.exec(line, 0); out != "" {
			t.Errorf("good records: got %s", out)
		}
		send(1)
		send(1, key, uuid, "message_id", uuid, queue.DefaultCreatedAtAttribute, "2000-01-01T00:00:00Z")
		code, out, _ := h.run(line + " --key-attribute " + key)
		got := findings(t, out)
		if code != exitFailed || len(got) != 2 || !strings.HasPrefix(got[0].Problem,
			"1 of 10 messages have a key that is the same as the header message_id") ||
			!strings.HasPrefix(got[1].Problem, "1 of 10 messages would be rejected: idempotency_key_missing") {
			t.Errorf("exit %d, got %+v, want findings for the two invalid records", code, got)
		}
		wantTexts(t, out, "the message has no header "+key)
		groups, err := kadm.NewClient(client).ListGroups(t.Context())
		if err != nil || len(groups) != 0 {
			t.Errorf("got consumer groups %v, %v, want none", groups, err)
		}
	})
}

func TestDoctorFlagsOldMessageUnlessItsRecordCoversIt(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		w := newSQSEnv(h)
		w.open()
		h.seed("known", false, nil)
		h.seed("late", false, dedupe.NotCommitted(errReset)) // This record may have replaced an expired one.
		ages := map[string]time.Duration{"known": 40 * day, "late": 40 * day, "new": 40 * day, "young": 28 * day}
		for id, age := range ages {
			created := time.Now().Add(-age).Format(time.RFC3339)
			w.send(queue.DefaultKeyAttribute, id, queue.DefaultCreatedAtAttribute, created)
		}
		out := h.exec("doctor --sample -t acme "+onSQS, exitFailed)
		if want := "2 of 4 messages would be rejected: " + deadletter.OlderThanWindow; !strings.Contains(out, want) {
			t.Errorf("got %s, want %q", out, want)
		}
	})
}

func TestDoctorDoesNotSampleIfMaxReceiveCountIsOne(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		w := newSQSEnv(h)
		w.receives = "1"
		w.open()
		w.send(queue.DefaultKeyAttribute, "order-1")
		h.wantText("doctor --sample "+onSQS, "maxReceiveCount is 1", "no message was checked")
		basetest.WantEqual(t, "dead letters", len(h.server.Messages("refunds-dlq")), 0)
	})
}

func TestDoctorNamesAMisspelledAttribute(t *testing.T) {
	for flags, want := range map[string]string{
		"":                                 `(found "idempotencyKey")`,
		" --key-attribute Idempotency-Key": `(found "idempotencyKey")`,
		" --tenant-attribute Shop-Id":      `(found "shop_id")`,
	} {
		withCLI(t, func(t *testing.T, h *harness) {
			w := newSQSEnv(h)
			w.open()
			w.send("idempotencyKey", "k", "shop_id", "acme")
			_, stdout, _ := h.run("doctor --sample " + onSQS + flags)
			wantTexts(t, stdout, want, "can repeat work")
		})
	}
}
