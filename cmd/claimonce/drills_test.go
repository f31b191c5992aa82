package main

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"time"

	ddb "github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/aws/sqsconfig"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/testkit/testsetup"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// This file defines the incident scenarios that runbooks_test.go runs.

var (
	errResponseLost = errors.New("the response was lost") // The provider made the payment.
	errRequestLost  = errors.New("the request was lost")  // No payment was made, but the worker cannot know that.
	errNotSent      = dedupe.NotCommitted(errors.New("535 bad password"))
	errDeclined     = dedupe.Permanent(errors.New("declined"))
	errForbidden    = dedupe.Unavailable(errors.New("403 forbidden"))
)

// meets sends the refund message and runs the worker until the queue is empty. The provider returns response to every
// attempt, and goes back to succeeding afterward.
func (d *drill) meets(response error) {
	d.t.Helper()
	d.response = response
	d.send(subject)
	d.emptiesTheQueue()
	d.response = nil
}

// meetsBriefly sends the refund message and runs the worker briefly while the provider returns response. It does not
// wait for the queue to empty.
func (d *drill) meetsBriefly(response error) {
	d.t.Helper()
	d.response = response
	d.send(subject)
	d.work(moment)
	d.response = nil
}

func (d *drill) denies(call string) (grant func()) {
	return d.server.Inject(awstest.FailBefore(call, http.StatusBadRequest, "AccessDeniedException"))
}

func (d *drill) wantNo(out, text string) {
	d.t.Helper()
	if strings.Contains(out, text) {
		d.t.Errorf("got %s, want it not to contain %q", out, text)
	}
}

// claims simulates a crashed worker by claiming an operation and leaving it in progress.
func (d *drill) claims(id string, cfg dedupe.Config) {
	client := d.dedupeClient(cfg)
	dedupetest.ClaimKey(d.t, dedupetest.NewClient(d.t, dedupetest.EngineOf(client).Store(), dedupe.AtMostOnce(), cfg),
		keyOf(id), "1")
}

func receivingIsDenied(d *drill) {
	d.own["$QUEUE_URL"] = d.queue
	grant := d.denies("ReceiveMessage")
	wantTexts(d.t, d.types("doctor", exitFailed), "sqs:ReceiveMessage")
	grant()
	d.types("doctor", 0)
}

func writingIsDenied(d *drill) {
	d.own["$QUEUE_URL"] = d.queue
	grant := d.denies("PutItem")
	wantTexts(d.t, d.types("doctor", exitFailed), "dynamodb:PutItem")
	d.wantSays("table check", "note:", "dynamodb:PutItem")
	grant()
	d.types("doctor", 0)
	d.wantSays("table check", ": ok\n")
}

func aNewerVersionWroteTheRecord(d *drill) {
	d.meets(nil)
	newWard(d.harness).spoil(keyOf(subject).StoreID(), "co_schema", &ddb.AttributeValueMemberN{Value: "99"})
	wantTexts(d.t, d.types("inspect", exitFailed), "newer version")
}

func theRecordIsCorrupt(d *drill) {
	d.meets(nil)
	newWard(d.harness).spoil(keyOf(subject).StoreID(), "co_state", &ddb.AttributeValueMemberS{Value: "DONE"})
	wantTexts(d.t, d.types("inspect", exitFailed), "attribute co_state", "could let the operation run again")
}

func everyMessageFails(d *drill) {
	d.deploy(func(c *consumer.Config) { c.Dedupe.MaxAttempts = 0 }) // The default allows hours of retries.
	d.meetsBriefly(errNotSent)
	d.sees("list", subject)
	d.sees("inspect", "535 bad password")
	d.wantEnd(store.StateCompleted, 1)
}

// badDeploy deploys a handler that expects the wrong body type, so the refund is dead-lettered.
func (d *drill) badDeploy() {
	d.deploy(func(c *consumer.Config) { c.Handler = consumer.Job(func(context.Context, bool) error { return nil }) })
	d.meets(nil)
}

func theReasonIsFound(d *drill) {
	d.badDeploy()
	d.sees("dead-letters", "body_malformed", subject, "--invalid")
	basetest.WantEqual(d.t, "dead letters", d.dead(), 1)
}

func theWorkerIsRolledBack(d *drill) {
	d.badDeploy()
	d.applies("redrive") // Redriving before the rollback is harmless: the message is dead-lettered again.
	d.work(moment)
	basetest.WantEqual(d.t, "dead letters", d.dead(), 1)

	d.deploy(func(*consumer.Config) {})
	d.applies("redrive")
	d.wantEnd(store.StateCompleted, 1)
	basetest.WantEqual(d.t, "dead letters", d.dead(), 0)
}

func theProducerSendsAgain(d *drill) {
	d.put(d.queue, `"1"`, queue.DefaultKeyAttribute, subject)
	d.work(moment)
	basetest.WantEqual(d.t, "dead letters", d.dead(), 1)
	d.send(subject)
	d.wantEnd(store.StateCompleted, 1)

	// Later, the handler is changed to accept both body formats, and the original dead letter is redriven as well.
	d.deploy(func(c *consumer.Config) {
		c.Handler = consumer.JSON(func(ctx context.Context, op *dedupe.Operation, _ any) (string, error) {
			return d.pay(ctx, op, 1)
		})
	})
	d.applies("redrive")
	d.wantEnd(store.StateCompleted, 1)
}

func aKeyIsReused(d *drill) {
	d.meets(nil)
	d.put(d.queue, "2", queue.DefaultKeyAttribute, subject)
	d.wantEnd(store.StateCompleted, 1)
	d.sees("inspect", "completed", "pay: completed")
}

func theMappingIsDisabled(d *drill) {
	attributes, err := sqsconfig.GetAttributes(d.t.Context(), awssqs.NewFromConfig(d.aws()), d.queue)
	if err != nil {
		d.t.Fatal(err)
	}
	d.own["claimonce-refunds"] = "refunds"
	mapping := `{"EventSourceArn":"` + attributes["QueueArn"] + `","FunctionResponseTypes":["ReportBatchItemFailures"]`
	d.lambda = fakeLambda(30, mapping+`,"State":"Disabled"}`)
	wantTexts(d.t, d.types("doctor", exitFailed), "enable the mapping")
	d.lambda = fakeLambda(30, mapping+"}")
	d.types("doctor", 0)
}

func oneTenantFails(d *drill) {
	d.attempt(keyOf(subject), errForbidden)
	d.attempt(dedupe.Key{Tenant: "globex", Operation: "refund", ID: subject}, nil)
	d.wantNo(d.sees("list", "acme", "403"), "globex")
}

// inDoubt makes the refund's outcome unknown, which dead-letters its message, and checks that list and inspect show the
// operation.
func (d *drill) inDoubt(response error) {
	d.meets(response)
	d.sees("list$", subject, "unknown")
	d.sees("inspect", "pay: unknown", "downstream key", "until an operator resolves it")
}

func theUnknownOutcomeIsFound(d *drill) { d.inDoubt(errResponseLost) }

func itWasPaid(d *drill) {
	d.inDoubt(errResponseLost)
	d.applies("--step pay-back --provider-id")
	d.sees("list$", "the rest waits for its message")
	d.applies("redrive")
	d.wantEnd(store.StateCompleted, 1)
}

func itWasNotPaid(d *drill) {
	d.inDoubt(errRequestLost)
	d.applies("refund --reason 'not at the bank'")
	d.applies("redrive")
	d.wantEnd(store.StateCompleted, 1)
}

func itMustNotRun(d *drill) {
	d.inDoubt(errRequestLost)
	d.applies("--verified")
	d.send(subject)
	d.wantEnd(store.StateTerminated, 0)
}

func allIsDone(d *drill) {
	d.inDoubt(errResponseLost)
	d.applies("refund --skip-steps")
	d.send(subject)
	d.wantEnd(store.StateCompleted, 1)
}

func itIsUnwanted(d *drill) {
	d.meets(errNotSent)
	d.sees("list$", subject, "exhausted")
	d.applies(plainTerminate)
	d.types("redrive", exitRejected, "--apply")
	d.wantEnd(store.StateTerminated, 0)
}

func itIsFixed(d *drill) {
	d.meets(errNotSent)
	d.applies("redrive")
	d.wantEnd(store.StateCompleted, 1)
}

// decidesList writes the refund's key to the file named in the runbook, runs the bulk command that reads that file, and
// then redrives the message.
func (d *drill) decidesList(file string, response error) {
	d.meets(response)
	d.own[exampleTime] = listTime()
	d.own[file] = d.linesFile(file, "tenant,key", "acme,"+subject)
	d.applies(file)
	d.applies("redrive")
	d.wantEnd(store.StateCompleted, 1)
}

func theListIsStillOwed(d *drill) { d.decidesList("owed.txt", errDeclined) }

func theListIsUnpaid(d *drill) { d.decidesList("unpaid.txt", errRequestLost) }

func theListIsBooked(d *drill) { d.decidesList("booked.txt", errResponseLost) }

// sendsCorrection checks that only the new key is paid, even if the old request arrives again.
func (d *drill) sendsCorrection() {
	d.send(subject + "-v2")
	d.send(subject)
	d.wantEnd(store.StateTerminated, 1)
}

func anExhaustedRequestIsCorrected(d *drill) {
	d.meets(errNotSent)
	d.applies(plainTerminate)
	wantTexts(d.t, d.types(plainTerminate, exitRejected), "the operation has already ended")
	d.sendsCorrection()
}

func aQueuedRequestIsCorrected(d *drill) {
	d.send(subject)
	wantTexts(d.t, d.types(plainTerminate, exitNotFound), "nothing is stored under this key")
	d.applies("--queued")
	d.sendsCorrection()
}

func aRequestInDoubtIsCorrected(d *drill) {
	d.meets(errRequestLost)
	wantTexts(d.t, d.types(plainTerminate, exitRejected), "an attempt may have taken effect")
	d.applies("--verified")
	d.sendsCorrection()
}

func oneOrderIsUnavailable(d *drill) {
	d.meetsBriefly(errForbidden)
	time.Sleep(4 * time.Hour)
	d.wantSays("list", "unavailable for hours")
	d.applies("terminate")
	d.wantEnd(store.StateTerminated, 0)
	basetest.WantEqual(d.t, "dead letters", d.dead(), 1)
}

func theQueueWasRenamed(d *drill) {
	renamed := d.queue
	old, _, err := testsetup.MakeQueues(d.t.Context(), awssqs.NewFromConfig(d.aws()), "old-refunds", "replies")
	if err != nil {
		d.t.Fatal(err)
	}
	d.queue = old
	// The old worker shuts down before it can look up the outcome.
	d.deploy(func(c *consumer.Config) { c.Recovery = dedupetest.RecoveryWithoutLookups() })
	d.meets(errResponseLost)

	d.queue = renamed
	find := func(context.Context, reconcile.Query) (string, bool, error) { return "re_91", true, nil }
	d.deploy(func(c *consumer.Config) { c.Recovery = reconcile.Lookup(time.Minute, reconcile.Step("pay", find)) })
	d.work(moment)
	d.sees("list", subject, "old-refunds")
	d.sees("redrive", "the queue old-refunds", "goes to “refunds”")
	d.applies("redrive")
	d.wantEnd(store.StateCompleted, 1)
}

func theOldSourceLeftAClaim(d *drill) {
	d.claims(subject, dedupe.Config{ReconcileGroup: "the queue old-refunds"})
	d.sees("in_progress", subject, "old-refunds")
	time.Sleep(10 * time.Minute)
	if out := d.sees("list --json$"); strings.Contains(out, subject) {
		d.t.Errorf("got %s, want nothing that needs attention", out)
	}
	d.sees("unknown", subject, "old-refunds")
}

func exhaustedJobsPileUp(d *drill) {
	job := func(id string) dedupe.Key { return dedupe.Key{Operation: "thumbnail", ID: id} }
	d.attempt(job("old-job"), errNotSent)
	time.Sleep(15 * 24 * time.Hour)
	d.attempt(job("new-job"), errNotSent)
	d.applies("--exhausted")
	listed := d.does("list", 0)
	wantTexts(d.t, listed, "new-job")
	d.wantNo(listed, "old-job")
}

func queryingIsDenied(d *drill) {
	d.leave(subject, true, errReset)
	grant := d.denies("Query")
	d.types("table check", 0)
	wantTexts(d.t, d.types("list", exitFailed), "Query on the index")
	grant()
	d.sees("list", subject)
}

func theIndexIsMissing(d *drill) {
	d.env["CLAIMONCE_TABLE"] = "bare"
	d.createTableWithoutIndex("bare")
	wantTexts(d.t, d.types("table check", 0), "no index attention")
	d.types("list", exitFailed)
	d.sees("table create --apply", "added")
	d.types("table check", 0)
	d.types("list", 0)
}

// sendsReceipts deploys a worker that sends a receipt for each refund to a queue that does not exist yet. The patience
// argument sets UnknownTimeout, after which the refund message is dead-lettered.
func (d *drill) sendsReceipts(patience time.Duration) (createQueue func()) {
	client := awssqs.NewFromConfig(d.aws())
	receipt := dedupe.OutboxMessage{To: strings.TrimSuffix(d.queue, "refunds") + "receipts", Body: []byte("1")}
	d.deploy(func(c *consumer.Config) {
		c.UnknownTimeout = patience
		c.Dedupe.Sender = sqs.NewSender(sqs.SenderConfig{Client: client})
		c.Handler = consumer.JSON(func(ctx context.Context, op *dedupe.Operation, cents int) (string, error) {
			id, err := d.pay(ctx, op, cents)
			if err != nil {
				return "", err
			}
			return id, outbox.Send(ctx, op, receipt)
		})
	})
	return func() {
		_, err := client.CreateQueue(d.t.Context(), &awssqs.CreateQueueInput{QueueName: new("receipts")})
		if err != nil {
			d.t.Fatal(err)
		}
	}
}

func (d *drill) wantReceipts(want int) {
	d.t.Helper()
	d.wantEnd(store.StateCompleted, 1)
	d.wantNo(d.does("inspect "+keyOf(subject).StoreID(), 0), "not sent")
	basetest.WantEqual(d.t, "receipts", len(d.server.Messages("receipts")), want)
}

func theDestinationIsMissing(d *drill) {
	createQueue := d.sendsReceipts(24 * time.Hour)
	d.meetsBriefly(nil)
	time.Sleep(12 * time.Minute) // Wait until the alert would fire.
	d.findsInLog("outbox messages could not be sent", "receipts", " in=", keyOf(subject).Hash())
	d.wantSays("inspect "+keyOf(subject).StoreID(), "completed, messages not sent")
	d.wantSays("list", "nothing found")
	createQueue()
	d.wantReceipts(1)
}

func theRefundBecameADeadLetter(d *drill) {
	createQueue := d.sendsReceipts(time.Minute)
	d.meets(nil)
	createQueue()
	d.applies("redrive")
	d.wantReceipts(1)
	basetest.WantEqual(d.t, "dead letters", d.dead(), 0)
}

func theMessagesAreSentByHand(d *drill) {
	createQueue := d.sendsReceipts(time.Minute)
	d.meets(nil)
	sending := d.change
	d.change = func(c *consumer.Config) {
		sending(c)
		c.Reconciler.ScanInterval = time.Minute // The operation is listed only after a reconciler scan.
	}
	d.work(4 * time.Minute)
	d.change = sending
	d.wantSays("list", subject, "messages not sent")
	d.wantSays("list --older-than 1d", "nothing found")
	d.wantSays("list --operation mail", "nothing found")
	createQueue()
	d.wantSays("inspect "+keyOf(subject).StoreID(), "--drop-messages")
	wantTexts(d.t, d.does("resolve --reason sent --yes "+keyOf(subject).StoreID(), exitRejected), "add --drop-messages")
	d.applies("--drop-messages")
	d.send(subject)
	d.wantReceipts(0)
}

// A completed operation does not appear in the list, so the operator has only the key hash from the log.
func theDownstreamKeyIsFound(d *drill) {
	d.meets(nil)
	d.sees("inspect", subject, d.providerKey)
}

func theAccountIsOpenAgain(d *drill) {
	d.meets(dedupe.Permanent(errors.New("the account is closed")))
	d.wantSays("dead-letters -o refund --queue refunds", "operation_failed", "the account is closed")
	d.applies("still owed")
	d.applies("redrive")
	d.wantEnd(store.StateCompleted, 1)
}

func aStubsOperationIsChecked(d *drill) {
	wantTexts(d.t, d.types("inspect", exitNotFound), "nothing")
	d.meets(nil)
	d.sees("inspect", "completed")
}

// onlyTheOldClaimIsListed creates two claims and checks that the runbook's list command shows only the one that is
// older than age.
func (d *drill) onlyTheOldClaimIsListed(state string, age time.Duration, cfg dedupe.Config) {
	d.claims(subject, cfg)
	time.Sleep(2 * time.Minute)
	d.claims("order-young", cfg)
	time.Sleep(age - time.Minute)
	d.wantNo(d.sees("--state "+state, subject), "order-young")
}

// The long lease simulates a worker that keeps renewing the lease while its handler hangs.
func aHandlerHangs(d *drill) {
	d.onlyTheOldClaimIsListed("in_progress", time.Hour, dedupe.Config{Lease: 2 * time.Hour})
}

func aWorkerDiedHoursAgo(d *drill) {
	d.onlyTheOldClaimIsListed("unknown", 3*time.Hour, dedupe.Config{})
}

func aFailedJobIsRedriven(d *drill) {
	deploy := func(result error) {
		d.deploy(func(c *consumer.Config) {
			c.Recovery = dedupe.AtLeastOnce()
			c.Handler = consumer.Job(func(context.Context, any) error { return result })
		})
	}
	deploy(dedupe.Permanent(errReset))
	d.meets(nil)
	d.sees("dead-letters", "permanent")
	d.sees("redrive", "permanent", "it runs again")
	deploy(nil)
	d.applies("redrive")
	d.wantEnd(store.StateCompleted, 0)
}
