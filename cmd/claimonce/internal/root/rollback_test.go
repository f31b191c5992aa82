package root_test

import (
	"errors"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue"
)

// This file rehearses "Roll back" in docs/migrating.md. The step numbers in the comments refer to that procedure.

const migrationPage = "../../../../docs/migrating.md"

// A rollbackDrill adds an old consumer whose only guard is the guide's table.
type rollbackDrill struct {
	*handoverDrill

	workerKeys map[string]dedupe.State
}

func TestRollbackAndSecondSwitchPayEachOrderOnce(t *testing.T) {
	t.Parallel()
	text := textBetween(t, migrationPage, "### Roll back", "## Without a reliable guard")
	unfinished := regexp.MustCompile(`Settle the keys whose state is [^.]+`).FindString(text)
	needsRetry := regexp.MustCompile("if `inspect` shows [^,]+").FindString(text)
	withHandoverDrill(t, func(h *handoverDrill) {
		d := rollbackDrill{h, map[string]dedupe.State{}}
		file := filepath.Join(d.t.TempDir(), "keys.jsonl")
		d.book.commands = documentedCommands(migrationPage, text)
		d.argValues = map[string]string{"charge": "refund", "keys.jsonl": file, "order-17": "canceled"}
		decide := func(verb, order string) {
			wantTexts(d.t, text, "`"+verb+"`")
			d.exec(verb+" "+order+" -o refund -t acme --reason rollback --yes", 0)
		}
		release := func(order string) {
			if strings.Contains(needsRetry, "`"+string(d.workerKeys[order])+"`") {
				decide("allow-retry", order)
			}
			delete(d.workerKeys, order)
		}
		d.responses = map[string]error{
			"unbooked": errResponseLost, "unpaid": errRequestLost, "abandoned": errRequestLost,
			"retrying": errNotSent, "unlucky": errNotSent, "rejected": dedupe.Permanent(errors.New("bad deploy")),
		}
		d.submit("done", "unbooked", "unpaid", "abandoned", "retrying", "unlucky", "rejected")
		for _, order := range []string{"done", "unbooked", "unpaid", "canceled", "queued", "old-timeout"} {
			d.send(order)
		}

		d.runMatching("terminate", 0) // step 1

		d.runMatching("export", 0) // step 2
		for _, rec := range d.parseRecords(readFile(d.t, file)) {
			if rec.Key != "" {
				d.workerKeys[rec.Key] = rec.State
			}
		}

		d.responses = map[string]error{"old-timeout": errResponseLost, "unlucky": errNotSent}
		d.runOldConsumer() // step 3

		for order, state := range d.workerKeys { // step 4
			switch {
			case !strings.Contains(unfinished, "`"+string(state)+"`"):
			case d.hasPaid("north", order):
				d.addLedgerRow(order)
				decide("resolve --skip-steps", order)
			case order == "abandoned":
				decide("terminate --verified", order)
			default:
				release(order)
			}
		}

		d.addLedgerRow("old-timeout") // Step 5 finds that the old consumer has paid this dead letter.
		release("rejected")
		for _, order := range []string{"unpaid", "retrying", "unlucky", "rejected"} {
			d.send(order)
		}
		d.runOldConsumer()
		paid := []string{"done", "unbooked", "unpaid", "retrying", "rejected", "queued", "old-timeout"}
		d.wantPaidAndBooked(paid...)

		discard := " --default-operation refund -t acme --force --yes --save " + file + ".discarded " + onSQS
		for _, order := range []string{"retrying", "rejected"} { // "unpaid" is left for the import to settle.
			d.exec("discard "+order+discard, exitRejected)
			decide("resolve --skip-steps", order)
		}
		d.exec("discard rejected"+discard, exitOK)
		// The old consumer's dead letter does not show its tenant.
		wantTexts(d.t, d.exec("discard retrying"+discard, exitRejected), "without --tenant")
		d.exec("discard retrying"+strings.Replace(discard, " -t acme", "", 1), exitOK)

		// The second switch must still pay the order that the old consumer failed to pay.
		out := d.exec("import -o refund -t acme --reason paid --yes "+d.linesFile("paid.txt", paid...), exitRejected)
		for _, line := range regexp.MustCompile(`(?m)^claimonce resolve .*`).FindAllString(out, -1) {
			followUp, err := shellArgs(line)
			basetest.Must(d.t, err)
			d.runArgs(d.t.Context(), followUp)
		}
		d.responses = nil
		d.submit(append(paid, "unlucky", "abandoned", "canceled")...)
		d.drainQueue()
		d.wantPaidAndBooked(append(paid, "unlucky")...)
	})
}

// runOldConsumer empties the queue. It sends no idempotency key, and dead-letters a message after one failure.
func (d rollbackDrill) runOldConsumer() {
	ctx, client := d.t.Context(), awssqs.NewFromConfig(d.aws())
	for len(d.server.Messages("refunds")) > 0 {
		time.Sleep(time.Minute)
		out, err := client.ReceiveMessage(ctx, &awssqs.ReceiveMessageInput{
			QueueUrl: &d.queue, MessageAttributeNames: []string{"All"},
		})
		basetest.Must(d.t, err)
		for _, m := range out.Messages {
			if d.oldHandler(*m.MessageAttributes[queue.DefaultKeyAttribute].StringValue) != nil {
				_, err = client.SendMessage(ctx, &awssqs.SendMessageInput{
					QueueUrl: new(d.queue + "-dlq"), MessageBody: m.Body, MessageAttributes: m.MessageAttributes,
				})
				basetest.Must(d.t, err)
			}
			receipt := &awssqs.DeleteMessageInput{QueueUrl: &d.queue, ReceiptHandle: m.ReceiptHandle}
			_, err = client.DeleteMessage(ctx, receipt)
			basetest.Must(d.t, err)
		}
	}
}

func (d rollbackDrill) oldHandler(order string) error {
	if _, listed := d.workerKeys[order]; listed {
		return errors.New("the key belongs to the worker")
	}
	err := d.request(handoverPayment{"north", order, time.Now().String()})
	if err == nil {
		d.addLedgerRow(order)
	}
	return err
}

func (d rollbackDrill) addLedgerRow(order string) {
	row := &dynamodb.PutItemInput{TableName: new("ledger"), Item: handoverLedgerRow(order)}
	_, err := dynamodb.NewFromConfig(d.aws()).PutItem(d.t.Context(), row)
	basetest.Must(d.t, err)
}
