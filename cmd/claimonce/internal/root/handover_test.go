package root_test

import (
	"context"
	"encoding/json"
	"errors"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	ddb "github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

// This file rehearses "Hand over" in docs/upgrading.md. The step numbers in the comments refer to that procedure.

const (
	handoverPage = "../../../../docs/upgrading.md"
	handoverFile = "refund-1.jsonl" // the name of the export in that page's commands
)

// A handoverDrill is a drill whose worker pays each refund at one of several banks and then adds a ledger row. A bank
// deduplicates by downstream key, but knows nothing about the other banks' payments.
type handoverDrill struct {
	*drill

	responses map[string]error // the response to each order; orders that are not listed succeed
	statement map[handoverPayment]bool
}

type handoverPayment struct{ bank, order, downstreamKey string }

func withHandoverDrill(t *testing.T, f func(d *handoverDrill)) {
	t.Helper()
	basetest.SkipIfShort(t)
	text := textBetween(t, handoverPage, "## Hand over", "## Change a handler")
	book := runbook{commands: documentedCommands(handoverPage, text), mayScan: true}
	withCLI(t, func(t *testing.T, h *harness) {
		_, err := dynamo.Setup(t.Context(), dynamodb.NewFromConfig(h.aws()), "ledger")
		basetest.Must(t, err)
		d := &handoverDrill{drill: newDrill(h, book, map[string]bool{}), statement: map[handoverPayment]bool{}}
		d.argValues["OLD_TABLE"], d.argValues["NEW_TABLE"] = "claimonce", "claimonce"
		d.deployVersion("refund", "north", nil)
		f(d)
	})
}

func (d *handoverDrill) deployVersion(operation, bank string, responses map[string]error) {
	d.responses = responses
	d.deploy(func(c *consumer.Config) {
		c.Operation, c.Recovery, c.UnknownTimeout = operation, dedupe.SameKey(day), 0
		c.Handler = consumer.JSON(func(ctx context.Context, op *dedupe.Operation, _ int) (string, error) {
			return d.payAndBook(ctx, op, bank, op.Key().ID)
		})
	})
}

// deployWithKey deploys a worker that reads its key from a field of the body, and pays the refund that the body names.
func (d *handoverDrill) deployWithKey(field string) {
	type request struct{ Order, Refund string }
	d.deploy(func(c *consumer.Config) {
		c.Key, c.Recovery = consumer.KeyField(field), dedupe.SameKey(day)
		c.Handler = consumer.JSON(func(ctx context.Context, op *dedupe.Operation, r request) (string, error) {
			return d.payAndBook(ctx, op, "north", r.Refund)
		})
	})
}

func (d *handoverDrill) payAndBook(ctx context.Context, op *dedupe.Operation, bank, order string) (string, error) {
	id, err := dedupe.Step(ctx, op, "pay", func(_ context.Context, key string) (string, error) {
		return "re_1", d.request(handoverPayment{bank, order, key})
	})
	if errors.Is(err, dedupe.ErrDeclined) && order == "declined" {
		return "declined", nil
	}
	if err != nil {
		return "", err
	}
	row := &ddb.Put{TableName: new("ledger"), Item: handoverLedgerRow(order)}
	return id, dynamo.Tx(op, ddb.TransactWriteItem{Put: row})
}

// handoverLedgerRow includes the time in the row's id, so that booking an order twice adds two rows.
func handoverLedgerRow(order string) map[string]ddb.AttributeValue {
	return map[string]ddb.AttributeValue{
		"id":    &ddb.AttributeValueMemberS{Value: order + " " + time.Now().String()},
		"order": &ddb.AttributeValueMemberS{Value: order},
	}
}

func (d *handoverDrill) request(p handoverPayment) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	err := d.responses[p.order]
	if err == nil || errors.Is(err, errResponseLost) {
		d.statement[p] = true
	}
	return err
}

func (d *handoverDrill) hasPaid(bank, order string) bool {
	for p := range d.statement {
		if p.bank == bank && p.order == order {
			return true
		}
	}
	return false
}

// submit sends the orders and runs the worker briefly, without waiting for retries.
func (d *handoverDrill) submit(orders ...string) {
	for _, order := range orders {
		d.send(order)
	}
	d.work(time.Second)
}

// settleUnfinished follows steps 4 and 5, and returns the orders whose step it resolved.
func (d *handoverDrill) settleUnfinished(oldBank string) (resolved []string) {
	d.t.Helper()
	time.Sleep(time.Minute)
	d.runAndExpect("in_progress", "nothing found")
	states := map[string]dedupe.State{}
	for _, command := range []string{"unknown", "retryable", "exhausted", "refund --limit"} {
		for _, rec := range d.parseRecords(d.runMatching(command, 0, "--json")) {
			states[rec.Key] = rec.State
		}
	}
	for order, state := range states {
		switch args := order + " -o refund -t acme --reason checked --yes"; {
		case d.hasPaid(oldBank, order):
			d.exec("resolve "+args+" --step pay --provider-id re_1", 0)
			resolved = append(resolved, order)
		case state == dedupe.StateUnknown:
			d.exec("allow-retry "+args, 0)
		}
	}
	return resolved
}

type handoverRecord struct {
	Key   string
	State dedupe.State
}

func (d *handoverDrill) parseRecords(lines string) (records []handoverRecord) {
	d.t.Helper()
	for line := range strings.Lines(lines) {
		if strings.HasPrefix(line, "nothing found for ") { // The drill's output includes stderr.
			continue
		}
		var rec handoverRecord
		basetest.Must(d.t, json.Unmarshal([]byte(line), &rec))
		records = append(records, rec)
	}
	return records
}

// finishByHand books an order that the bank has already paid, and completes its operation.
func (d *handoverDrill) finishByHand(order string) {
	d.t.Helper()
	args := order + " -o refund -t acme --reason booked --yes"
	d.exec("terminate --verified "+args+d.revFlag(order), 0)
	row := &dynamodb.PutItemInput{TableName: new("ledger"), Item: handoverLedgerRow(order)}
	_, err := dynamodb.NewFromConfig(d.aws()).PutItem(d.t.Context(), row)
	basetest.Must(d.t, err)
	d.exec("resolve --skip-steps "+args+d.revFlag(order), 0)
}

func (d *handoverDrill) exportRecords() {
	d.t.Helper()
	d.argValues[handoverFile] = filepath.Join(d.t.TempDir(), handoverFile)
	d.runMatching("export", 0)
}

// wantImportRefused exports the records, and checks that import changes nothing and prints all of texts.
func (d *handoverDrill) wantImportRefused(texts ...string) {
	d.t.Helper()
	d.exportRecords()
	before := d.snapshot()
	wantTexts(d.t, d.runMatching("import", exitRejected, "--apply"), texts...)
	basetest.WantEqual(d.t, "the table is unchanged", d.snapshot() == before, true)
}

// translateKeys replaces each exported record with one line for each of its new keys, as a join with the application's
// own data would.
func (d *handoverDrill) translateKeys(newKeys map[string][]string) {
	d.t.Helper()
	var lines []string
	for line := range strings.Lines(readFile(d.t, d.argValues[handoverFile])) {
		old := d.parseRecords(line)[0].Key
		if old == "" { // the total
			lines = append(lines, line)
		}
		for _, key := range newKeys[old] {
			lines = append(lines, withNewKey(line, old, key))
		}
	}
	d.argValues[handoverFile] = d.file(handoverFile, strings.Join(lines, ""))
}

// wantPaidAndBooked checks that exactly these orders have one payment and one ledger row each.
func (d *handoverDrill) wantPaidAndBooked(orders ...string) {
	d.t.Helper()
	var paid, booked []string
	for p := range d.statement {
		paid = append(paid, p.order)
	}
	for _, row := range d.server.Items("ledger") {
		if order, ok := row["order"].(string); ok {
			booked = append(booked, order)
		}
	}
	slices.Sort(orders)
	slices.Sort(paid)
	slices.Sort(booked)
	if !slices.Equal(paid, orders) || !slices.Equal(booked, orders) {
		d.t.Fatalf("got payments %v and ledger rows %v, want %v", paid, booked, orders)
	}
}

func TestHandoverToAnotherBankAndBackPaysOnce(t *testing.T) {
	t.Parallel()
	withHandoverDrill(t, func(d *handoverDrill) {
		d.responses = map[string]error{"first": dedupe.RetryAfter(errResponseLost, time.Minute)}
		d.submit("first")
		// The work looks finished, because no message is available and nothing needs attention.
		basetest.WantEqual(d.t, "in flight", d.server.Messages("refunds")[0].InFlight, true)
		d.wantText("list", "nothing found")

		d.responses = nil
		d.drainQueue() // step 2
		basetest.WantEqual(d.t, "steps resolved by hand", len(d.settleUnfinished("north")), 0)
		d.deployVersion("refund", "south", map[string]error{
			"paid": errResponseLost, "unpaid": errRequestLost, "unsent": errNotSent,
		})
		d.submit("first")
		d.drainQueue()
		d.wantPaidAndBooked("first")

		// The new bank keeps failing, so the rollback begins at step 3.
		d.submit("paid", "unpaid", "unsent")
		d.wantText("list", "nothing found")
		d.settleUnfinished("south")
		d.deployVersion("refund", "north", nil)
		d.drainQueue()
		d.wantPaidAndBooked("first", "paid", "unpaid", "unsent")
		d.wantText("list", "nothing found")
	})
}

func TestHandoverToAnotherOperationNameRunsOnlyUnfinishedWork(t *testing.T) {
	t.Parallel()
	withHandoverDrill(t, func(d *handoverDrill) {
		d.responses = map[string]error{
			"failed": errDeclined, "declined": errDeclined, "exhausted": errNotSent,
			"paid": errResponseLost, "unpaid": errRequestLost,
		}
		d.submit("completed", "failed", "declined", "exhausted")
		d.drainQueue()
		d.exec("terminate terminated -o refund -t acme --queued --reason canceled --yes", 0)
		d.submit("paid", "unpaid")

		d.wantImportRefused("key paid: an attempt may have paid", "key unpaid: an attempt may have paid")
		for _, order := range d.settleUnfinished("north") {
			// Resolving the step is not enough, because the new version would not see it.
			d.wantImportRefused("key paid: the new version would repeat a step", "1 problem")
			d.finishByHand(order)
		}
		d.exportRecords()
		d.previewAndApply("import")

		d.deployVersion("refunds", "north", nil)
		d.exec("redrive exhausted -o refund -t acme --queue refunds --yes", 0)
		d.submit("completed", "failed", "declined", "terminated") // duplicates
		d.drainQueue()
		d.wantPaidAndBooked("completed", "exhausted", "paid", "unpaid")
		for _, order := range []string{"exhausted", "unpaid"} {
			d.exec("terminate "+order+" -o refund -t acme --verified --reason moved --yes"+d.revFlag(order), 0)
		}
		d.wantText("list", "nothing found")
	})
}

// In a rollback, the import finds the records that the previous version left, which may be out of date.
func TestHandoverBackToAnOperationNameClosesItsOldRecords(t *testing.T) {
	t.Parallel()
	withHandoverDrill(t, func(d *handoverDrill) {
		d.deployVersion("refunds", "north", map[string]error{"retried": errNotSent})
		d.submit("retried")
		d.deployVersion("refund", "north", nil)
		d.submit("new")
		d.drainQueue()

		d.settleUnfinished("north")
		d.exportRecords()
		out := d.runMatching("import", exitRejected, "--apply")
		followUp, err := shellArgs(regexp.MustCompile(`(?m)^claimonce resolve .*`).FindString(out))
		basetest.Must(d.t, err)
		d.runArgs(d.t.Context(), followUp)
		d.runMatching("import", 0, "--apply")

		d.deployVersion("refunds", "north", nil)
		d.submit("retried", "new") // duplicates
		d.drainQueue()
		d.wantPaidAndBooked("retried", "new")
	})
}

// The old key is the order's id, so the second refund of an order is a dead letter that only the new version can run.
func TestHandoverToAnotherKeyPaysBothRefundsThatSharedAnOldKey(t *testing.T) {
	t.Parallel()
	withHandoverDrill(t, func(d *handoverDrill) {
		submitRefunds := func() {
			for _, body := range []string{
				`{"order":"order-17","refund":"first"}`, `{"order":"order-17","refund":"second"}`,
				`{"order":"order-18","refund":"only"}`,
			} {
				d.put(d.queue, body)
				d.drainQueue()
			}
		}
		d.deployWithKey("/order")
		submitRefunds()
		d.wantPaidAndBooked("first", "only")
		basetest.WantEqual(d.t, "dead letters", d.dlqDepth(), 1)

		d.settleUnfinished("north")
		d.argValues["refunds"] = "refund" // The operation keeps its name.
		d.exportRecords()
		d.translateKeys(map[string][]string{"order-17": {"first", "second"}, "order-18": {"only"}})
		wantTexts(d.t, d.runMatching("import", exitRejected, "--apply"), "key order-17: the record appears more than")
		d.wantState(keyOf("second"), store.StateAbsent)

		d.exportRecords()
		d.translateKeys(map[string][]string{"order-17": {"first"}, "order-18": {"only"}})
		d.previewAndApply("import")

		d.deployWithKey("/refund")
		d.exec("redrive order-17 -o refund -t acme --queue refunds --invalid --yes", 0)
		d.drainQueue()
		d.wantPaidAndBooked("first", "second", "only")
		submitRefunds() // duplicates
		d.wantPaidAndBooked("first", "second", "only")
		basetest.WantEqual(d.t, "dead letters", d.dlqDepth(), 0)
	})
}

// The export doesn't show a cancellation that comes after it, and either version may be the next to get the message.
func TestHandoverKeepsARefundThatIsCanceledAfterTheExportUnpaid(t *testing.T) {
	t.Parallel()
	withHandoverDrill(t, func(d *handoverDrill) {
		d.responses = map[string]error{"canceled": errNotSent}
		d.submit("completed", "canceled")
		d.settleUnfinished("north")
		d.exportRecords()
		d.exec("terminate canceled -o refund -t acme --reason canceled --yes", 0)
		d.exec("terminate canceled -o refunds -t acme --queued --reason canceled --yes", 0)
		d.previewAndApply("import")

		for _, operation := range []string{"refund", "refunds"} {
			d.deployVersion(operation, "north", nil)
			d.submit("completed", "canceled")
			d.drainQueue()
			d.wantPaidAndBooked("completed")
		}
	})
}

func TestHandoverImportRefusesUnsentMessagesThatListOmits(t *testing.T) {
	t.Parallel()
	withHandoverDrill(t, func(d *handoverDrill) {
		createQueue := d.deployWithReceipts(day)
		d.processBriefly(nil)
		d.runAndExpect("refund --limit", "nothing found")
		d.wantImportRefused("unsent outbox messages")

		createQueue()
		d.wantReceipts(1)
		d.exportRecords()
		d.previewAndApply("import")
	})
}

// waitInRetryTopic moves the worker to Kafka, and leaves the orders "paid" and "unsent" in its retry topic. Changes to
// the returned configuration apply to the next worker.
func (d *handoverDrill) waitInRetryTopic() (*kafka.Config, *kadm.Client) {
	d.t.Helper()
	client, brokers := openTopics(d.harness, "dead", "refunds", "retry")
	cfg := &kafka.Config{
		Brokers: []string{brokers}, Group: "shop", DeadLetter: "dead", Retry: "retry", Options: d.kafka,
	}
	d.source = func() queue.Source { return kafka.Topic("refunds", *cfg) }
	d.responses = map[string]error{
		"paid": dedupe.RetryAfter(errResponseLost, time.Minute), "unsent": dedupe.RetryAfter(errNotSent, time.Minute),
	}
	for _, order := range []string{"before-claimonce", "paid", "unsent"} {
		key := kgo.RecordHeader{Key: queue.DefaultKeyAttribute, Value: []byte(order)}
		record := &kgo.Record{Topic: "refunds", Value: []byte("1"), Headers: []kgo.RecordHeader{key}}
		basetest.Must(d.t, client.ProduceSync(d.t.Context(), record).FirstErr())
	}
	// Only the group's offset keeps the first order from running, because it has no record.
	admin, offsets := kadm.NewClient(client), kadm.Offsets{}
	offsets.AddOffset("refunds", 0, 1, -1)
	basetest.Must(d.t, admin.CommitAllOffsets(d.t.Context(), "shop", offsets))
	d.work(briefRun)
	d.wantLag(admin, "refunds", 0)
	d.wantLag(admin, "retry", 2)
	d.wantText("list", "nothing found")
	return cfg, admin
}

func (d *handoverDrill) wantLag(admin *kadm.Client, topic string, want int64) {
	d.t.Helper()
	ends, err := admin.ListEndOffsets(d.t.Context(), topic)
	basetest.Must(d.t, err)
	committed, err := admin.FetchOffsets(d.t.Context(), "shop")
	basetest.Must(d.t, err)
	basetest.WantEqual(d.t, "the lag of "+topic, ends[topic][0].Offset-committed[topic][0].At, want)
}

func TestHandoverEmptiesARetryTopicBeforeRemovingIt(t *testing.T) {
	t.Parallel()
	withHandoverDrill(t, func(d *handoverDrill) {
		cfg, admin := d.waitInRetryTopic()
		d.responses = nil
		d.work(2 * time.Minute) // step 2
		d.wantLag(admin, "retry", 0)
		d.settleUnfinished("north")

		cfg.Retry = ""
		d.work(briefRun)
		d.wantPaidAndBooked("paid", "unsent")
	})
}

func TestHandoverToAnotherGroupAndBankFinishesTheRetryTopic(t *testing.T) {
	t.Parallel()
	withHandoverDrill(t, func(d *handoverDrill) {
		cfg, admin := d.waitInRetryTopic()
		d.settleUnfinished("north")

		// Step 7 postpones the change of group, because a new group would skip the retries.
		d.deployVersion("refund", "south", nil)
		d.work(time.Minute)
		d.wantLag(admin, "retry", 0)
		d.settleUnfinished("south")

		committed, err := admin.FetchOffsets(d.t.Context(), cfg.Group)
		basetest.Must(d.t, err)
		offsets := kadm.Offsets{}
		// An operator copies only the offsets, not the metadata that the worker commits with them.
		committed.Each(func(o kadm.OffsetResponse) { offsets.AddOffset(o.Topic, o.Partition, o.At, -1) })
		cfg.Group = "payments"
		basetest.Must(d.t, admin.CommitAllOffsets(d.t.Context(), cfg.Group, offsets))
		d.work(briefRun)
		d.wantPaidAndBooked("paid", "unsent")
	})
}
