package root_test

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
)

// A discardEnv is a refund queue or topic with its dead letters.
type discardEnv struct {
	*refundApp

	flags    string // selects the queue or topic
	origin   string // the source attribute of its dead letters
	savePath string
	// produce sends a message to the queue or topic, or to its dead letters. pairs holds attribute names and values.
	produce func(dead bool, body string, pairs ...string)
}

// onEachQueueType runs f on a standard queue, a FIFO queue and a Kafka topic.
func onEachQueueType(t *testing.T, f func(t *testing.T, e *discardEnv)) {
	t.Helper()
	onQueueTypes(t, f, "standard", "FIFO", "Kafka")
}

func onQueueTypes(t *testing.T, f func(t *testing.T, e *discardEnv), names ...string) {
	t.Helper()
	for _, name := range names {
		t.Run(name, func(t *testing.T) {
			savePath := filepath.Join(t.TempDir(), "saved.jsonl")
			withCLI(t, func(t *testing.T, h *harness) {
				e := &discardEnv{refundApp: &refundApp{harness: h, runs: map[string]int{}}, savePath: savePath}
				if name == "Kafka" {
					e.openKafka()
				} else {
					e.openSQS(map[string]string{"FIFO": ".fifo"}[name])
				}
				f(t, e)
			})
		})
	}
}

func (e *discardEnv) openSQS(suffix string) {
	w := newSQSEnv(e.harness)
	w.suffix = suffix
	if suffix != "" {
		w.queue["FifoQueue"], w.dead["FifoQueue"] = "true", "true"
	}
	e.queue = w.open()
	e.flags, e.origin = onSQS+suffix, "refunds"+suffix
	e.produce = func(dead bool, body string, pairs ...string) {
		url := e.queue
		if dead {
			url = strings.TrimSuffix(url, suffix) + "-dlq" + suffix
		}
		e.put(url, body, pairs...)
	}
}

func (e *discardEnv) openKafka() {
	e.refundApp = newRefundApp(e.harness)
	client, brokers := openTopics(e.harness, "refunds", "refunds.dead")
	e.flags, e.origin = "-o refund --topic refunds --dead-letters refunds.dead --brokers "+brokers, "refunds/0/0"
	e.source = func() queue.Source {
		return kafka.Topic("refunds", kafka.Config{
			Brokers: []string{brokers}, Group: "workers", DeadLetter: "refunds.dead", Options: e.kafka,
		})
	}
	e.produce = func(dead bool, body string, pairs ...string) {
		record := &kgo.Record{Topic: "refunds", Key: []byte("group"), Value: []byte(body)}
		if dead {
			record.Topic = "refunds.dead"
		}
		for i := 0; i < len(pairs); i += 2 {
			record.Headers = append(record.Headers, kgo.RecordHeader{Key: pairs[i], Value: []byte(pairs[i+1])})
		}
		basetest.Must(e.t, client.ProduceSync(e.t.Context(), record).FirstErr())
	}
}

// addDeadLetter adds a dead letter like one that a worker wrote for the key id.
func (e *discardEnv) addDeadLetter(id, reason, origin, attempts string) {
	identity := dlqmeta.IdentityOf(keyOf(id), "")
	identity.RunDeadline = time.Now().Add(day)
	e.produce(true, "1", queue.DefaultKeyAttribute, id, deadletter.AttributeReason, reason,
		deadletter.AttributeIdentity, identity.String(), deadletter.AttributeSource, origin,
		deadletter.AttributeAttempts, attempts)
}

// listed also checks the count of dead letters that the console shows, because the command fails if it reads fewer.
func (e *discardEnv) listed() (deadLetters []deadLetterJSON) {
	e.t.Helper()
	code, out, stderr := e.run("dead-letters --json " + e.flags)
	if code != exitOK {
		e.t.Fatalf("dead-letters: exit %d\n%s", code, stderr)
	}
	for line := range strings.Lines(out) {
		var l deadLetterJSON
		basetest.Must(e.t, json.Unmarshal([]byte(line), &l))
		deadLetters = append(deadLetters, l)
	}
	return deadLetters
}

func (e *discardEnv) wantListed(want int) {
	e.t.Helper()
	basetest.WantEqual(e.t, "dead letters", len(e.listed()), want)
}

func (e *discardEnv) force() string { return " --force --save " + e.savePath + " " }

func TestDiscardDeletesTheWorkersDeadLettersOnceTheirWorkHasEnded(t *testing.T) {
	onEachQueueType(t, func(t *testing.T, e *discardEnv) {
		e.down = true
		for _, id := range []string{"order-1", "order-2", "order-declined"} {
			e.produce(false, "1", queue.DefaultKeyAttribute, id)
		}
		e.work(time.Hour)
		e.wantText("discard order-1 order-declined "+e.flags, "resolve or terminate it", "may allow a retry",
			"1 to discard, 1 to skip", "To discard them")
		e.exec("discard order-1 --yes "+e.flags, exitRejected)
		e.wantListed(3)

		e.exec("terminate order-1 -o refund -t acme --reason canceled --yes", exitOK)
		before := e.wantState(keyOf("order-1"), store.StateTerminated)
		e.wantText("discard order-1 --json "+e.flags, `"state":"terminated"`, `"will_discard":true`)
		e.wantText("discard order-declined order-1 --reason ticket-9 --yes "+e.flags, "discarded: 2")
		if left := e.listed(); len(left) != 1 || left[0].ID != keyOf("order-2").StoreID() {
			t.Errorf("got dead letters %+v, want only order-2", left)
		}
		after := e.wantState(keyOf("order-1"), store.StateTerminated)
		basetest.WantEqual(t, "revision", after.Revision, before.Revision)
		trail := readFile(t, filepath.Join(e.env["XDG_STATE_HOME"], "claimonce", "audit.jsonl"))
		wantTexts(t, trail, `"event":"discard"`, `"operator":"ann","reason":"ticket-9 (message `)

		e.work(time.Hour)
		e.wantListed(1) // Nothing was sent, or the worker would have dead-lettered it again.

		e.exec("allow-retry order-declined -o refund -t acme --reason reopened --yes", exitOK)
		e.wantText("inspect order-declined -o refund -t acme", "If it is gone, have its producer send it again.")
	})
}

// This test follows docs/runbooks.md#keys-are-reused and #bodies-or-keys-are-rejected.
func TestDiscardSavesARejectedRequestAndSelectsItByMessageID(t *testing.T) {
	onEachQueueType(t, func(t *testing.T, e *discardEnv) {
		for _, body := range []string{"1", "2", "3"} {
			e.produce(false, body, queue.DefaultKeyAttribute, "order-1", "Trace", "t"+body)
		}
		e.produce(false, "4")
		e.work(time.Minute)
		e.exec("discard --only idempotency_key_reuse,idempotency_key_missing --yes "+e.flags, exitRejected)
		for i, l := range e.listed() {
			e.wantText("discard --yes --message-id "+l.MessageID+e.force()+e.flags, "1 marked with !")
			e.wantListed(2 - i)
		}
		saved := readFile(t, e.savePath)
		wantTexts(t, saved, `"key":"order-1"`, `"tenant":"acme"`, `"Trace"`)
		if e.source != nil {
			wantTexts(t, saved, `"Value":"NA=="`) // the body "4"
		}
		basetest.WantEqual(t, "saved dead letters", strings.Count(saved, "\n"), 3)
	})
}

// On Kafka, a dead job must be terminated instead: see TestDiscardedKafkaJobDoesNotRunIfItReappears.
func TestDiscardNeedsForceForADeadJobAndNeverDeletesOneInDoubt(t *testing.T) {
	onQueueTypes(t, func(t *testing.T, e *discardEnv) {
		results := map[string]error{
			"exhausted": errReset, "permanent": dedupe.Permanent(errReset), "unknown": dedupe.Unknown(errReset),
			"given-up": dedupe.GiveUp(errReset, func(context.Context) error { return errReset }),
		}
		e.useJob(consumer.KeyAttribute(queue.DefaultKeyAttribute), func(id string) error { return results[id] })
		for id := range results {
			e.produce(false, "1", queue.DefaultKeyAttribute, id)
		}
		e.work(10 * time.Minute)
		e.wantText("dead-letters "+e.flags, "claimonce discard", "tell the customer manually")
		e.wantText("discard given-up "+e.flags, "tell the customer manually")

		discard := "discard --only attempts_exhausted,permanent,outcome_unknown --yes " + e.flags
		wantTexts(t, e.exec(discard, exitRejected), "needs --force: the job", "0 to discard, 3 to skip", "refund --")
		wantTexts(t, e.exec(discard+e.force(), exitRejected), "2 marked with !", "discarded: 2")
		e.wantListed(2)
		e.wantText("inspect permanent -o refund -t acme", "docs/dead-letters.md#discard")

		// The job that reported an unknown outcome still needs attention after it has failed again.
		e.exec("allow-retry unknown -o refund -t acme --reason checked --yes", exitOK)
		results["unknown"] = dedupe.Permanent(errReset)
		e.produce(false, "1", queue.DefaultKeyAttribute, "unknown")
		e.work(time.Minute)
		wantTexts(t, e.exec(discard+e.force(), exitRejected), "0 to discard, 2 to skip")
	}, "standard", "FIFO")
}

// useJob makes the worker run a repeatable job with one attempt. result gets the job's key.
func (e *discardEnv) useJob(key consumer.KeySource, result func(id string) error) {
	e.change = func(c *consumer.Config) {
		c.Key, c.Recovery, c.Dedupe.MaxAttempts = key, dedupe.AtLeastOnce(), 1
		c.Handler = consumer.Job(func(ctx context.Context, _ any) error {
			return result(consumer.KeyFromContext(ctx).ID)
		})
	}
}

// This test follows docs/dead-letters.md#discard. The job's key is its message ID, which changes when it is sent again.
func TestASavedCopyCanBeSentAgainAndKeepsItsKey(t *testing.T) {
	onQueueTypes(t, func(t *testing.T, e *discardEnv) {
		var keys []string
		e.useJob(consumer.MessageIDAsKey(), func(id string) error { keys = append(keys, id); return errReset })
		client, image := awssqs.NewFromConfig(e.aws()), []byte{0xff, 0}
		in := &awssqs.SendMessageInput{
			QueueUrl: &e.queue, MessageBody: new("1"), MessageGroupId: new("group"),
			MessageAttributes: map[string]types.MessageAttributeValue{
				"Image": {DataType: new("Binary.png"), BinaryValue: image},
			},
		}
		if strings.HasSuffix(e.queue, ".fifo") {
			in.MessageDeduplicationId = new("first")
		}
		_, err := client.SendMessage(t.Context(), in)
		basetest.Must(t, err)
		e.work(time.Minute)
		basetest.Must(t, os.WriteFile(e.savePath, []byte(`{"torn":`), 0o600))
		e.exec("discard --only attempts_exhausted --yes"+e.force()+e.flags, exitOK)

		var saved struct{ Message awssqs.SendMessageInput }
		_, line, _ := strings.Cut(readFile(t, e.savePath), "\n")
		basetest.Must(t, json.Unmarshal([]byte(line), &saved))
		got := saved.Message.MessageAttributes["Image"]
		basetest.WantEqual(t, "attribute", *got.DataType+string(got.BinaryValue), "Binary.png"+string(image))
		saved.Message.QueueUrl = &e.queue
		_, err = client.SendMessage(t.Context(), &saved.Message)
		basetest.Must(t, err)
		e.work(time.Minute)
		if len(keys) != 2 || keys[0] != keys[1] {
			t.Errorf("got runs with the keys %q, want two with the same key", keys)
		}
	}, "standard", "FIFO")
}

func TestDiscardKeepsADeadLetterIfItCannotReadThatRequestsOwnRecord(t *testing.T) {
	onEachQueueType(t, func(t *testing.T, e *discardEnv) {
		e.seedState("terminated while queued") // This key matches any body, so its message may be a correction.
		e.seed("in-doubt", true, errReset)     // Its message has another body, so it is rejected as key reuse.
		e.down = true
		for _, id := range []string{"k", "in-doubt", "exhausted"} {
			e.produce(false, "10", queue.DefaultKeyAttribute, id)
		}
		e.work(time.Hour)
		wantTexts(t, e.exec("discard k --yes "+e.flags, exitRejected), "may be another request's")
		e.exec("table create --table staging", exitOK)
		out := e.exec("discard in-doubt exhausted --table staging --yes"+e.force()+e.flags, exitRejected)
		wantTexts(t, out, "check --table")
		e.wantListed(3)
	})
}

func TestDiscardDeletesNothingUnlessItIsSelectedSavedAndAudited(t *testing.T) {
	onEachQueueType(t, func(t *testing.T, e *discardEnv) {
		e.addDeadLetter("k", deadletter.MalformedBody, e.origin, "0")
		wantTexts(t, e.exec("discard --yes"+e.force()+e.flags, exitUsage), "select the dead letters")
		for _, flag := range []string{"--message-id=", "--only=", "--tenant=", "--save="} {
			wantTexts(t, e.exec("discard k --yes"+e.force()+e.flags+" "+flag, exitUsage), "is empty")
		}
		wantTexts(t, e.exec("discard x --message-id y --yes "+e.flags, exitNotFound), "was found for: x y")
		code, _, _ := e.runArgs(t.Context(), append([]string{"discard", ""}, strings.Fields(e.flags)...))
		basetest.WantEqual(t, "exit code for an empty key", code, exitUsage)
		if e.source == nil {
			wantTexts(t, e.exec("discard k --yes --force "+e.flags, exitUsage), "add --save")
		}
		missing := filepath.Join(e.savePath, "missing")
		wantTexts(t, e.exec("discard k --yes --force --save "+missing+" "+e.flags, exitFailed), "not be saved")
		e.exec("discard k --yes --audit-file "+missing+e.force()+e.flags, exitFailed)
		e.produce(true, "1", queue.DefaultKeyAttribute, "k", deadletter.AttributeSource, e.origin,
			queue.DefaultTenantAttribute, "other")
		wantTexts(t, e.exec("discard k --yes"+e.force()+e.flags, exitUsage), "several tenants")
		e.wantListed(2)
	})
}

func TestDiscardKeepsADeadLetterWhoseRecordChangedAfterThePreview(t *testing.T) {
	onEachQueueType(t, func(t *testing.T, e *discardEnv) {
		e.useAuditTable()
		e.seed("failed", false, dedupe.Permanent(errors.New("the account is closed")))
		e.addDeadLetter("failed", deadletter.Failed, e.origin, "1")
		e.addDeadLetter("missing", deadletter.MalformedBody, e.origin, "0")
		e.interactive = true
		e.in = confirmAfter(func() {
			e.run("allow-retry failed -o refund -t acme --reason reopened --yes")
			e.seed("missing", true, errReset)
		})
		out := e.exec("discard failed missing --apply"+e.force()+e.flags, exitRejected)
		wantTexts(t, out, "2 to discard.", "its record has changed: run discard again", "discarded: 0")
		failures := strings.Count(e.exec("decisions --json", exitOK), `"error"`)
		basetest.WantEqual(t, "audit entries for failed discards", failures, 2)
		e.wantListed(2)
	})
}

func TestDiscardKeepsADeadLetterThatItNoLongerHolds(t *testing.T) {
	onQueueTypes(t, func(t *testing.T, e *discardEnv) {
		e.seed("k", false, nil)
		e.addDeadLetter("k", deadletter.OutcomeUnknown, e.origin, "1")
		e.interactive, e.in = true, confirmAfter(func() { time.Sleep(time.Hour) })
		wantTexts(t, e.exec("discard k --apply "+e.flags, exitRejected), "no longer holds it")
		e.wantListed(1)
	}, "standard")
}

func TestDiscardFailsIfKafkaDoesNotCommitIt(t *testing.T) {
	onQueueTypes(t, func(t *testing.T, e *discardEnv) {
		e.seed("k", false, nil)
		e.addDeadLetter("k", deadletter.OutcomeUnknown, e.origin, "1")
		e.cluster.ControlKey(kmsg.OffsetCommit.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
			e.cluster.KeepControl()
			return nil, errReset, true
		})
		wantTexts(t, e.exec("discard k --yes "+e.flags, exitFailed), "has not recorded 1 of", "or discarded")
	}, "Kafka")
}

func TestDiscardNeverTrustsTheRecordOfAMessageThatSQSMoved(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		crashOnTheLastDelivery(h, deadletter.Terminated) // The reason is left over from an earlier dead letter.
		const discard = "discard order-1 -t acme --yes " + onSQS
		force := " --force --save " + filepath.Join(h.env["XDG_STATE_HOME"], "saved.jsonl")
		h.seed("order-1", false, errors.New("the provider is down"))
		wantTexts(t, h.exec(discard+force, exitRejected), "has not ended")
		h.seed("order-1", false, nil)
		wantTexts(t, h.exec(discard+force, exitRejected), "moved by SQS", "another tenant's message")
		withoutTenant := strings.Replace(discard, " -t acme", "", 1)
		wantTexts(t, h.exec(withoutTenant, exitRejected), "needs --force")
		h.wantText(withoutTenant+force, "discard!", "discarded: 1")
	})
}

func TestDiscardSkipsAMessageThatSQSMovedFromAnotherQueueUnlessItWasRenamed(t *testing.T) {
	for _, suffix := range []string{"", ".fifo"} {
		withCLI(t, func(t *testing.T, h *harness) {
			s := newSharedQueues(h, suffix)
			s.addDeadLetter("other", "order-1")
			discard := "discard order-1 --yes " + onSQS + suffix +
				" --force --save " + filepath.Join(h.env["XDG_STATE_HOME"], "saved.jsonl")
			wantTexts(t, h.exec(discard, exitRejected), "another queue")
			s.wantBodies("dead"+suffix, "order-1")
			h.exec(discard+" --renamed-queue other"+suffix+"=refunds"+suffix, exitOK)
			s.wantBodies("dead" + suffix)
		})
	}
}

func TestDiscardWarnsThatKafkaCanForgetIt(t *testing.T) {
	onQueueTypes(t, func(t *testing.T, e *discardEnv) {
		e.addDeadLetter("order-1", deadletter.MalformedBody, e.origin, "0")
		warned := strings.Contains(e.exec("discard order-1 "+e.flags, exitOK), "after an idle week")
		basetest.WantEqual(t, "warned", warned, e.cluster != nil)
	}, "standard", "Kafka")
}
