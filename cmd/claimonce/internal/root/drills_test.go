package root_test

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

// process sends the refund message and runs the worker until the queue is empty. The provider returns response to every
// attempt, and goes back to succeeding afterward.
func (d *drill) process(response error) {
	d.t.Helper()
	d.response = response
	d.send(drillKey)
	d.drainQueue()
	d.response = nil
}

// processBriefly sends the refund message and runs the worker briefly while the provider returns response. It does not
// wait for the queue to empty.
func (d *drill) processBriefly(response error) {
	d.t.Helper()
	d.response = response
	d.send(drillKey)
	d.work(briefRun)
	d.response = nil
}

func (d *drill) deny(call string) (grant func()) {
	return d.server.Inject(awstest.FailBefore(call, http.StatusBadRequest, "AccessDeniedException"))
}

func (d *drill) wantAbsent(out, text string) {
	d.t.Helper()
	if strings.Contains(out, text) {
		d.t.Errorf("got %s, want it not to contain %q", out, text)
	}
}

// abandonClaim simulates a crashed worker by claiming an operation and leaving it in progress.
func (d *drill) abandonClaim(id string, cfg dedupe.Config) {
	client := d.dedupeClient(cfg)
	dedupetest.ClaimKey(d.t, dedupetest.NewClient(d.t, dedupetest.EngineOf(client).Store(), dedupe.AtMostOnce(), cfg),
		keyOf(id), "1")
}

func receivingIsDenied(d *drill) {
	d.argValues["$QUEUE_URL"] = d.queue
	grant := d.deny("ReceiveMessage")
	wantTexts(d.t, d.runMatching("doctor", exitFailed), "sqs:ReceiveMessage")
	grant()
	d.runMatching("doctor", 0)
}

func writingIsDenied(d *drill) {
	d.argValues["$QUEUE_URL"] = d.queue
	grant := d.deny("PutItem")
	wantTexts(d.t, d.runMatching("doctor", exitFailed), "dynamodb:PutItem")
	d.wantText("table check", "note:", "dynamodb:PutItem")
	grant()
	d.runMatching("doctor", 0)
	d.wantText("table check", ": ok\n")
}

func aNewerVersionWroteTheRecord(d *drill) {
	d.process(nil)
	newSQSEnv(d.harness).setAttr(keyOf(drillKey).StoreID(), "co_schema", &ddb.AttributeValueMemberN{Value: "99"})
	wantTexts(d.t, d.runMatching("inspect", exitFailed), "newer version")
}

func theRecordIsCorrupt(d *drill) {
	d.process(nil)
	newSQSEnv(d.harness).setAttr(keyOf(drillKey).StoreID(), "co_state", &ddb.AttributeValueMemberS{Value: "DONE"})
	wantTexts(d.t, d.runMatching("inspect", exitFailed), "attribute co_state", "could let the operation run again")
}

func everyMessageFails(d *drill) {
	d.deploy(func(c *consumer.Config) { c.Dedupe.MaxAttempts = 0 }) // The default allows hours of retries.
	d.processBriefly(errNotSent)
	d.runAndExpect("list", drillKey)
	d.runAndExpect("inspect", "535 bad password")
	d.wantResolved(store.StateCompleted, 1)
}

// badDeploy deploys a handler that expects the wrong body type, so the refund is dead-lettered.
func (d *drill) badDeploy() {
	d.deploy(func(c *consumer.Config) { c.Handler = consumer.Job(func(context.Context, bool) error { return nil }) })
	d.process(nil)
}

func theReasonIsFound(d *drill) {
	d.badDeploy()
	d.runAndExpect("dead-letters", "body_malformed", drillKey, "--invalid")
	basetest.WantEqual(d.t, "dead letters", d.dlqDepth(), 1)
}

func theWorkerIsRolledBack(d *drill) {
	d.badDeploy()
	d.previewAndApply("redrive") // Redriving before the rollback is harmless: the message is dead-lettered again.
	d.work(briefRun)
	basetest.WantEqual(d.t, "dead letters", d.dlqDepth(), 1)

	d.deploy(func(*consumer.Config) {})
	d.previewAndApply("redrive")
	d.wantResolved(store.StateCompleted, 1)
	basetest.WantEqual(d.t, "dead letters", d.dlqDepth(), 0)
}

func theProducerSendsAgain(d *drill) {
	d.put(d.queue, `"1"`, queue.DefaultKeyAttribute, drillKey)
	d.work(briefRun)
	basetest.WantEqual(d.t, "dead letters", d.dlqDepth(), 1)
	d.send(drillKey)
	d.wantResolved(store.StateCompleted, 1)

	// Later, the handler is changed to accept both body formats, and the original dead letter is redriven as well.
	d.deploy(func(c *consumer.Config) {
		c.Handler = consumer.JSON(func(ctx context.Context, op *dedupe.Operation, _ any) (string, error) {
			return d.pay(ctx, op, 1)
		})
	})
	d.previewAndApply("redrive")
	d.wantResolved(store.StateCompleted, 1)
}

func aKeyIsReused(d *drill) {
	d.process(nil)
	d.put(d.queue, "2", queue.DefaultKeyAttribute, drillKey)
	d.wantResolved(store.StateCompleted, 1)
	d.runAndExpect("inspect", "completed", "pay: completed")
}

func theMappingIsDisabled(d *drill) {
	attributes, err := sqsconfig.GetAttributes(d.t.Context(), awssqs.NewFromConfig(d.aws()), d.queue)
	if err != nil {
		d.t.Fatal(err)
	}
	d.argValues["claimonce-refunds"] = "refunds"
	mapping := `{"EventSourceArn":"` + attributes["QueueArn"] + `","FunctionResponseTypes":["ReportBatchItemFailures"]`
	d.lambda = fakeLambda(30, mapping+`,"State":"Disabled"}`)
	wantTexts(d.t, d.runMatching("doctor", exitFailed), "enable the mapping")
	d.lambda = fakeLambda(30, mapping+"}")
	d.runMatching("doctor", 0)
}

func oneTenantFails(d *drill) {
	d.attempt(keyOf(drillKey), errForbidden)
	d.attempt(dedupe.Key{Tenant: "globex", Operation: "refund", ID: drillKey}, nil)
	d.wantAbsent(d.runAndExpect("list", "acme", "403"), "globex")
}

// inDoubt makes the refund's outcome unknown, which dead-letters its message, and checks that list and inspect show the
// operation.
func (d *drill) inDoubt(response error) {
	d.process(response)
	d.runAndExpect("list$", drillKey, "unknown")
	d.runAndExpect("inspect", "pay: unknown", "downstream key", "until an operator resolves it")
}

func theUnknownOutcomeIsFound(d *drill) { d.inDoubt(errResponseLost) }

func resolvePaid(d *drill) {
	d.inDoubt(errResponseLost)
	d.previewAndApply("--step pay-back --provider-id")
	d.runAndExpect("list$", "the rest waits for its message")
	d.previewAndApply("redrive order-17")
	d.wantResolved(store.StateCompleted, 1)
}

func retryUnpaid(d *drill) {
	d.inDoubt(errRequestLost)
	d.previewAndApply("refund --reason 'not at the bank'")
	d.previewAndApply("redrive order-17")
	d.wantResolved(store.StateCompleted, 1)
}

func terminateUnknown(d *drill) {
	d.inDoubt(errRequestLost)
	d.previewAndApply("--verified")
	d.send(drillKey)
	d.wantResolved(store.StateTerminated, 0)
}

func resolveAllSteps(d *drill) {
	d.inDoubt(errResponseLost)
	d.previewAndApply("refund --skip-steps")
	d.send(drillKey)
	d.wantResolved(store.StateCompleted, 1)
}

func terminateExhausted(d *drill) {
	d.process(errNotSent)
	d.runAndExpect("list$", drillKey, "exhausted")
	d.previewAndApply(plainTerminate)
	d.runMatching("redrive order-17", exitRejected, "--apply")
	d.wantResolved(store.StateTerminated, 0)
}

func redriveAfterFix(d *drill) {
	d.process(errNotSent)
	d.previewAndApply("redrive order-17")
	d.wantResolved(store.StateCompleted, 1)
}

// decideInBulk writes the refund's key to the file named in the runbook, runs the bulk command that reads that file,
// and then redrives the message.
func (d *drill) decideInBulk(file string, response error) {
	d.process(response)
	d.argValues[exampleTime] = listTime()
	d.argValues[file] = d.linesFile(file, "tenant,key", "acme,"+drillKey)
	d.previewAndApply(file)
	d.previewAndApply("redrive order-17")
	d.wantResolved(store.StateCompleted, 1)
}

func bulkRetryDeclined(d *drill) { d.decideInBulk("owed.txt", errDeclined) }

func bulkRetryUnpaid(d *drill) { d.decideInBulk("unpaid.txt", errRequestLost) }

func bulkResolvePaid(d *drill) { d.decideInBulk("booked.txt", errResponseLost) }

// sendCorrection checks that only the new key is paid, even if the old request arrives again.
func (d *drill) sendCorrection() {
	d.send(drillKey + "-v2")
	d.send(drillKey)
	d.wantResolved(store.StateTerminated, 1)
}

func anExhaustedRequestIsCorrected(d *drill) {
	d.process(errNotSent)
	d.previewAndApply(plainTerminate)
	wantTexts(d.t, d.runMatching(plainTerminate, exitRejected), "the operation has already ended")
	d.sendCorrection()
}

func aQueuedRequestIsCorrected(d *drill) {
	d.send(drillKey)
	wantTexts(d.t, d.runMatching(plainTerminate, exitNotFound), "nothing is stored under this key")
	d.previewAndApply("--queued")
	d.sendCorrection()
}

func aRequestInDoubtIsCorrected(d *drill) {
	d.process(errRequestLost)
	wantTexts(d.t, d.runMatching(plainTerminate, exitRejected), "an attempt may have taken effect")
	d.previewAndApply("--verified")
	d.sendCorrection()
}

func oneOrderIsUnavailable(d *drill) {
	d.processBriefly(errForbidden)
	time.Sleep(4 * time.Hour)
	d.wantText("list", "unavailable for hours")
	d.previewAndApply("terminate")
	d.wantResolved(store.StateTerminated, 0)
	basetest.WantEqual(d.t, "dead letters", d.dlqDepth(), 1)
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
	d.process(errResponseLost)

	d.queue = renamed
	find := func(context.Context, reconcile.Query) (string, bool, error) { return "re_91", true, nil }
	d.deploy(func(c *consumer.Config) { c.Recovery = reconcile.Lookup(time.Minute, reconcile.Step("pay", find)) })
	d.work(briefRun)
	d.runAndExpect("list", drillKey, "old-refunds")
	d.runAndExpect("redrive", "the queue old-refunds", "goes to “refunds”")
	d.previewAndApply("redrive")
	d.wantResolved(store.StateCompleted, 1)
}

func theOldSourceLeftAClaim(d *drill) {
	d.abandonClaim(drillKey, dedupe.Config{ReconcileGroup: "the queue old-refunds"})
	d.runAndExpect("in_progress", drillKey, "old-refunds")
	time.Sleep(10 * time.Minute)
	if out := d.runAndExpect("list --json$"); strings.Contains(out, drillKey) {
		d.t.Errorf("got %s, want nothing that needs attention", out)
	}
	d.runAndExpect("unknown", drillKey, "old-refunds")
}

func exhaustedJobsPileUp(d *drill) {
	job := func(id string) dedupe.Key { return dedupe.Key{Operation: "thumbnail", ID: id} }
	d.attempt(job("old-job"), errNotSent)
	time.Sleep(15 * 24 * time.Hour)
	d.attempt(job("new-job"), errNotSent)
	d.previewAndApply("--exhausted")
	listed := d.exec("list", 0)
	wantTexts(d.t, listed, "new-job")
	d.wantAbsent(listed, "old-job")
}

func queryingIsDenied(d *drill) {
	d.seed(drillKey, true, errReset)
	grant := d.deny("Query")
	d.runMatching("table check", 0)
	wantTexts(d.t, d.runMatching("list", exitFailed), "Query on the index")
	grant()
	d.runAndExpect("list", drillKey)
}

func theIndexIsMissing(d *drill) {
	d.env["CLAIMONCE_TABLE"] = "bare"
	d.createTableWithoutIndex("bare")
	wantTexts(d.t, d.runMatching("table check", 0), "no index attention")
	d.runMatching("list", exitFailed)
	d.runAndExpect("table create --apply", "added")
	d.runMatching("table check", 0)
	d.runMatching("list", 0)
}

// deployWithReceipts deploys a worker that sends a receipt for each refund to a queue that does not exist yet. The
// patience argument sets UnknownTimeout, after which the refund message is dead-lettered.
func (d *drill) deployWithReceipts(patience time.Duration) (createQueue func()) {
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
	d.wantResolved(store.StateCompleted, 1)
	d.wantAbsent(d.exec("inspect "+keyOf(drillKey).StoreID(), 0), "not sent")
	basetest.WantEqual(d.t, "receipts", len(d.server.Messages("receipts")), want)
}

func theDestinationIsMissing(d *drill) {
	createQueue := d.deployWithReceipts(24 * time.Hour)
	d.processBriefly(nil)
	time.Sleep(12 * time.Minute) // Wait until the alert would fire.
	d.wantLogLine("outbox messages could not be sent", "receipts", " in=", keyOf(drillKey).Hash())
	d.wantText("inspect "+keyOf(drillKey).StoreID(), "completed, messages not sent")
	d.wantText("list", "nothing found")
	createQueue()
	d.wantReceipts(1)
}

func theRefundBecameADeadLetter(d *drill) {
	createQueue := d.deployWithReceipts(time.Minute)
	d.process(nil)
	createQueue()
	d.previewAndApply("redrive")
	d.wantReceipts(1)
	basetest.WantEqual(d.t, "dead letters", d.dlqDepth(), 0)
}

func theMessagesAreSentByHand(d *drill) {
	createQueue := d.deployWithReceipts(time.Minute)
	d.process(nil)
	sending := d.change
	d.change = func(c *consumer.Config) {
		sending(c)
		c.Reconciler.ScanInterval = time.Minute // The operation is listed only after a reconciler scan.
	}
	d.work(4 * time.Minute)
	d.change = sending
	d.wantText("list", drillKey, "messages not sent")
	d.wantText("list --older-than 1d", "nothing found")
	d.wantText("list --operation mail", "nothing found")
	createQueue()
	d.wantText("inspect "+keyOf(drillKey).StoreID(), "--drop-messages")
	wantTexts(d.t, d.exec("resolve --reason sent --yes "+keyOf(drillKey).StoreID(), exitRejected),
		"add --drop-messages")
	d.previewAndApply("--drop-messages")
	d.send(drillKey)
	d.wantReceipts(0)
}

// A completed operation does not appear in the list, so the operator has only the key hash from the log.
func theDownstreamKeyIsFound(d *drill) {
	d.process(nil)
	d.runAndExpect("inspect", drillKey, d.providerKey)
}

func accountReopened(d *drill) {
	d.process(dedupe.Permanent(errors.New("the account is closed")))
	d.wantText("dead-letters -o refund --queue refunds", "operation_failed", "the account is closed")
	d.previewAndApply("still owed")
	d.previewAndApply("redrive order-17")
	d.wantResolved(store.StateCompleted, 1)
}

func inspectStubOperation(d *drill) {
	wantTexts(d.t, d.runMatching("inspect", exitNotFound), "nothing")
	d.process(nil)
	d.runAndExpect("inspect", "completed")
}

// onlyTheOldClaimIsListed creates two claims and checks that the runbook's list command shows only the one that is
// older than age.
func (d *drill) onlyTheOldClaimIsListed(state string, age time.Duration, cfg dedupe.Config) {
	d.abandonClaim(drillKey, cfg)
	time.Sleep(2 * time.Minute)
	d.abandonClaim("order-young", cfg)
	time.Sleep(age - time.Minute)
	d.wantAbsent(d.runAndExpect("--state "+state, drillKey), "order-young")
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
	d.process(nil)
	d.runAndExpect("dead-letters", "permanent")
	d.runAndExpect("redrive", "permanent", "it runs again")
	deploy(nil)
	d.previewAndApply("redrive")
	d.wantResolved(store.StateCompleted, 0)
}
