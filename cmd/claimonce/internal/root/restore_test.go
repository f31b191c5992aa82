package root_test

import (
	"context"
	"encoding/csv"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	ddb "github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/store/dynamo"
)

const restorePage = "../../../../docs/restore.md"

// A restoreOperator runs the restore guide's commands, and keeps their files in dir.
type restoreOperator struct {
	*harness

	dir string
}

func (d *restoreOperator) write(name, text string) {
	if err := os.WriteFile(filepath.Join(d.dir, name), []byte(text), 0o600); err != nil {
		d.t.Fatal(err)
	}
}

func (d *restoreOperator) read(path string) string {
	text, err := os.ReadFile(path)
	if err != nil {
		d.t.Fatal(err)
	}
	return string(text)
}

// shell runs one command from the guide in the operator's directory.
func (d *restoreOperator) shell(line string) (code int, stderr string) {
	if script, ok := strings.CutPrefix(line, "bash "); ok {
		d.runScript(d.read(filepath.Join(d.dir, script)))
		return exitOK, ""
	}
	args, err := shellArgs(line)
	if err != nil {
		d.t.Fatal(err)
	}
	for i, arg := range args {
		if filepath.Ext(arg) != "" {
			args[i] = filepath.Join(d.dir, arg)
		}
	}
	code, stdout, stderr := d.runArgs(d.t.Context(), args)
	if _, file, redirected := strings.Cut(line, " > "); redirected {
		d.write(file, stdout)
	}
	return code, stderr
}

// runSection runs the first claimonce command in a section's shell blocks that contains match. replace lists pairs of
// an example value and the value to use instead.
func (d *restoreOperator) runSection(heading, match string, want int, replace ...string) {
	d.t.Helper()
	text := strings.ReplaceAll(textBetween(d.t, restorePage, heading, "##"), "\\\n", "")
	for line := range strings.Lines(text) {
		if !strings.HasPrefix(line, "claimonce ") || !strings.Contains(line, match) {
			continue
		}
		line = strings.NewReplacer(replace...).Replace(strings.TrimSpace(line))
		if code, stderr := d.shell(line); code != want {
			d.t.Fatalf("%s: got exit %d, want %d:\n%s", line, code, want, stderr)
		}
		return
	}
	d.t.Fatalf("%q has no command with %q", heading, match)
}

// importPaid follows part 4 for an operation that has no unfinished records.
func (d *restoreOperator) importPaid(operation string) {
	d.t.Helper()
	d.runSection("## 4.", "import", exitOK, "refund", operation)
	d.runSection("## 4.", "--yes", exitOK, "refund", operation)
}

// sendByHand runs the command of the outbox guide, to which the restore guide links.
func (d *restoreOperator) sendByHand(operation, order string) {
	d.t.Helper()
	command := commandsIn(textBetween(d.t, "../../../../docs/outbox.md", "## Send a message by hand", "##"))[0]
	d.runScript(strings.NewReplacer("invoices", "refunds", "send-invoice", operation, "invoice-18", order,
		`{"to":"bob@example.com"}`, "1").Replace(command))
}

// committedKeys returns the keys whose transactions the old DynamoDB table shows as committed, one per line.
func (d *restoreOperator) committedKeys(operation string) string {
	d.runSection("### If you use Tx or SendTx on DynamoDB", "export", exitOK, "refund", operation,
		"2026-06-01", time.Now().Add(-day).Format(time.DateOnly), "old.csv", operation+".csv")
	rows, err := csv.NewReader(strings.NewReader(d.read(filepath.Join(d.dir, operation+".csv")))).ReadAll()
	basetest.Must(d.t, err)
	key, state := slices.Index(rows[0], "key"), slices.Index(rows[0], "state")
	var keys strings.Builder
	for _, row := range rows[1:] {
		if row[state] == "completed" || row[state] == "enqueued" {
			keys.WriteString(row[key] + "\n")
		}
	}
	return keys.String()
}

// restoreMessages returns an order's two messages. The operation refund pays and then writes to the ledger, while book
// only writes to the ledger.
func restoreMessages(queueURL, order string) []dedupe.OutboxMessage {
	return []dedupe.OutboxMessage{
		{To: queueURL, Operation: "refund", Key: order, Body: []byte("1")},
		{To: queueURL, Operation: "book", Key: order, Body: []byte("1")},
	}
}

// A restoredShop is a refundApp whose bank ignores idempotency keys. runs counts each order's payments.
type restoredShop struct {
	*refundApp

	statement string
}

// routes handles restoreMessages. book must write to the ledger in the operation's transaction.
func (s *restoredShop) routes(book func(context.Context, *dedupe.Operation, int) (string, error)) []consumer.Route {
	refund := func(ctx context.Context, op *dedupe.Operation, cents int) (string, error) {
		_, err := dedupe.Step(ctx, op, "refund", func(_ context.Context, key string) (string, error) {
			return s.pay(op.Key().ID, key)
		})
		if err != nil {
			return "", err
		}
		return book(ctx, op, cents)
	}
	return []consumer.Route{
		{Operation: "refund", Handler: consumer.JSON(refund), Recovery: dedupe.AtMostOnce()},
		{Operation: "book", Handler: consumer.JSON(book), Recovery: dedupe.AtLeastOnce()},
	}
}

// pay makes a payment. While the bank is down, its response is lost.
func (s *restoredShop) pay(order, downstreamKey string) (string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.runs[order]++
	s.statement += downstreamKey + ",re_" + order + ",paid\n"
	if s.down {
		return "", errResponseLost
	}
	return "re_" + order, nil
}

// findPaid follows part 3. At least one of the orders must be unpaid.
func (s *restoredShop) findPaid(operator *restoreOperator, orders []string) (paid string) {
	operator.write("sent.txt", strings.Join(orders, "\n")+"\n")
	operator.write("bank.csv", "reference,id,status\n"+s.statement)
	operator.runSection("## 3.", "compare", exitRejected)
	return operator.read(filepath.Join(operator.dir, "paid.txt"))
}

func (s *restoredShop) producer() *dedupe.Client {
	return s.dedupeClient(dedupe.Config{Sender: sqs.NewSender(sqs.SenderConfig{Client: awssqs.NewFromConfig(s.aws())})})
}

// A restoredDynamoShop keeps its ledger in a separate table, which a restore of the records leaves unchanged.
type restoredDynamoShop struct {
	restoredShop

	db *dynamodb.Client
}

func newRestoredDynamoShop(h *harness) *restoredDynamoShop {
	s := &restoredDynamoShop{restoredShop{refundApp: newRefundApp(h)}, dynamodb.NewFromConfig(h.aws())}
	s.createTable("ledger")
	s.useRecords("claimonce")
	routes := s.routes(func(_ context.Context, op *dedupe.Operation, _ int) (string, error) {
		return "booked", dynamo.Tx(op, s.entry(op.Key().Operation, op.Key().ID))
	})
	s.change = func(c *consumer.Config) { *c = consumer.Config{Source: c.Source, Store: s.store, Routes: routes} }
	return s
}

func (s *restoredDynamoShop) createTable(name string) {
	_, err := dynamo.Setup(s.t.Context(), s.db, name)
	basetest.Must(s.t, err)
}

func (s *restoredDynamoShop) useRecords(table string) {
	records, err := dynamo.New(s.db, table, dynamo.Config{})
	basetest.Must(s.t, err)
	s.store = records
	s.env["CLAIMONCE_TABLE"] = table
}

// backUpTo copies the records to a new table, because the emulator has no backups.
func (s *restoredDynamoShop) backUpTo(table string) {
	s.createTable(table)
	page, err := s.db.Scan(s.t.Context(), &dynamodb.ScanInput{TableName: aws.String("claimonce")})
	basetest.Must(s.t, err)
	for _, item := range page.Items {
		_, err := s.db.PutItem(s.t.Context(), &dynamodb.PutItemInput{TableName: &table, Item: item})
		basetest.Must(s.t, err)
	}
}

// entry returns a write that counts how often it was made.
func (*restoredDynamoShop) entry(operation, order string) ddb.TransactWriteItem {
	id := &ddb.AttributeValueMemberS{Value: operation + " " + order}
	return ddb.TransactWriteItem{Update: &ddb.Update{
		TableName:                 aws.String("ledger"),
		Key:                       map[string]ddb.AttributeValue{"id": id},
		UpdateExpression:          aws.String("ADD entries :one"),
		ExpressionAttributeValues: map[string]ddb.AttributeValue{":one": &ddb.AttributeValueMemberN{Value: "1"}},
	}}
}

func (s *restoredDynamoShop) entries(operation, order string) string {
	for _, item := range s.server.Items("ledger") {
		if item["id"] == operation+" "+order {
			return fmt.Sprint(item["entries"])
		}
	}
	return "0"
}

func (s *restoredDynamoShop) request(order string) {
	err := dynamo.SendTx(s.t.Context(), s.producer(), []ddb.TransactWriteItem{s.entry("request", order)},
		dedupe.Key{Operation: "request", ID: order}, restoreMessages(s.queue, order)...)
	if !errors.Is(err, outbox.ErrDuplicate) {
		basetest.Must(s.t, err)
	}
}

// loseRecords processes orders before and after a backup, and then switches to the backup.
func (s *restoredDynamoShop) loseRecords() (orders []string) {
	s.request("completed")
	s.work(briefRun)
	s.request("backlog")
	s.backUpTo("claimonce-restored")
	s.request("lost")
	s.work(briefRun)
	s.down = true
	s.request("paid-without-entry")
	s.work(briefRun)
	s.down = false
	s.request("queued")
	s.useRecords("claimonce-restored")
	return []string{"completed", "backlog", "lost", "paid-without-entry", "queued"}
}

func (s *restoredDynamoShop) followGuide(operator *restoreOperator, orders []string) {
	operator.runSection("### DynamoDB, from a backup", "table create", exitOK)
	paid := s.findPaid(operator, orders)
	operator.write("paid.txt", paid+operator.committedKeys("refund"))
	operator.importPaid("refund")
	for order := range strings.FieldsSeq(paid) {
		if s.entries("refund", order) == "0" {
			_, err := s.db.TransactWriteItems(s.t.Context(), &dynamodb.TransactWriteItemsInput{
				TransactItems: []ddb.TransactWriteItem{s.entry("refund", order)},
			})
			basetest.Must(s.t, err)
		}
	}
	for _, operation := range []string{"book", "request"} {
		operator.write("paid.txt", operator.committedKeys(operation))
		operator.importPaid(operation)
	}
	for _, order := range orders {
		operator.sendByHand("refund", order)
		operator.sendByHand("book", order)
	}
}

func TestDynamoRestoreGuideRepeatsNoPaymentOrTransaction(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	withCLI(t, func(t *testing.T, h *harness) {
		s := newRestoredDynamoShop(h)
		orders := s.loseRecords()
		s.followGuide(&restoreOperator{harness: h, dir: t.TempDir()}, orders)
		s.request("lost") // The customer retries a request whose record was lost.
		s.work(2 * time.Minute)

		for _, order := range orders {
			basetest.WantEqual(t, order+": payments", s.runs[order], 1)
			for _, operation := range []string{"request", "refund", "book"} {
				basetest.WantEqual(t, order+": entries of "+operation, s.entries(operation, order), "1")
			}
		}
		basetest.WantEqual(t, "messages left", len(s.server.Messages("refunds"))+s.dlqDepth(), 0)
	})
}
