package root_test

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	ddb "github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

func senderReturning(err error) store.Sender {
	return outbox.SendFunc(func(context.Context, store.OutboxBatch) error { return err })
}

// seedState gives the key k a record in the named state.
func (e *discardEnv) seedState(state string) {
	const decide = " k -o refund -t acme --reason checked --yes"
	ctx, key, receipt := e.t.Context(), keyOf("k"), dedupe.OutboxMessage{To: "receipts", Key: "r", Body: []byte("1")}
	do := func(sender store.Sender, handler func(context.Context, *dedupe.Operation) (string, error)) {
		client := e.dedupeClient(dedupe.Config{Sender: sender})
		_, _ = dedupe.Do(ctx, client, key, []byte("1"), dedupe.AtMostOnce(), handler)
	}
	switch state {
	case "completed":
		e.seed("k", false, nil)
	case "declined":
		do(nil, dedupetest.HandlerSucceedingDespiteDecline)
	case "failed":
		e.seed("k", false, dedupe.Permanent(errors.New("the account is closed")))
	case "retryable":
		e.seed("k", false, errors.New("the provider is down"))
	case "exhausted":
		e.attempt(key, errors.New("the provider is down"))
	case "unknown":
		e.seed("k", true, errReset)
	case "terminated":
		e.seedState("unknown")
		time.Sleep(time.Hour)
		e.exec("terminate --verified"+decide, exitOK)
	case "terminated while queued":
		e.exec("terminate --queued"+decide, exitOK)
	case "terminated early":
		find := func(context.Context, reconcile.Query) (string, bool, error) { return "", false, nil }
		e.runSteps("k", reconcile.Lookup(time.Hour, reconcile.Step("pay-0", find)), nil, errResponseLost)
		e.exec("terminate --verified"+decide+e.revFlag("k"), exitRejected)
	case "in progress":
		dedupetest.ClaimKey(e.t, e.dedupeClient(dedupe.Config{Lease: time.Hour}), key, "1")
	case "unsent":
		do(senderReturning(errReset), func(ctx context.Context, op *dedupe.Operation) (string, error) {
			return "", outbox.Send(ctx, op, receipt)
		})
	case "sent by hand":
		e.seedState("unsent")
		e.exec("resolve --drop-messages"+decide, exitOK)
	case "enqueued":
		client := e.dedupeClient(dedupe.Config{Sender: senderReturning(nil)})
		basetest.Must(e.t, dynamo.SendTx(ctx, client, nil, key, receipt))
	case "corrupt":
		e.seedState("completed")
		newSQSEnv(e.harness).setAttr(key.StoreID(), "co_state", &ddb.AttributeValueMemberS{Value: "nonsense"})
	case "created later":
		time.Sleep(time.Hour)
		e.seedState("completed")
	}
}

func TestDiscardPlan(t *testing.T) {
	const always, onRequest, never = "always", "with --force", "never"
	const unfinished, uncompared = "resolve or terminate it", "may be another request's"
	for _, c := range []struct {
		state, reason, origin string
		attempts              string // default 1
		discarded, why        string
	}{
		{state: "completed", reason: deadletter.OutcomeUnknown, discarded: always, why: "has ended"},
		{state: "completed", reason: deadletter.Exhausted, discarded: always, why: "has ended"},
		{state: "declined", reason: deadletter.Permanent, discarded: always, why: "has ended"},
		{state: "failed", reason: deadletter.Failed, discarded: always, why: "keep it if you may allow a retry"},
		{state: "terminated", reason: deadletter.RetentionEnding, discarded: always, why: "terminated (checked)"},
		{state: "terminated", reason: deadletter.Terminated, discarded: always, why: "terminated (checked)"},
		{state: "sent by hand", reason: deadletter.OutboxLost, discarded: always, why: "has ended"},

		{state: "unknown", reason: deadletter.OutcomeUnknown, discarded: never, why: unfinished},
		{state: "retryable", reason: deadletter.Failed, discarded: never, why: unfinished},
		{state: "exhausted", reason: deadletter.Exhausted, discarded: never, why: unfinished},
		{state: "in progress", reason: deadletter.Exhausted, discarded: never, why: unfinished},
		{state: "terminated early", reason: deadletter.Terminated, discarded: never, why: "may still pay"},
		{state: "unsent", reason: deadletter.OutboxUnsent, discarded: never, why: "have not been sent"},
		{state: "corrupt", reason: deadletter.Failed, discarded: never, why: "corrupt"},
		{state: "retryable", reason: deadletter.KeyReuse, discarded: never, why: unfinished},
		{state: "unknown", reason: deadletter.MalformedBody, discarded: never, why: unfinished},
		{state: "absent", reason: deadletter.Exhausted, attempts: "0", discarded: never, why: "has never run"},
		{state: "completed", reason: deadletter.Failed, origin: "other", discarded: never, why: "another queue"},

		{state: "completed", reason: deadletter.KeyReuse, discarded: onRequest, why: "a different body"},
		{state: "completed", reason: deadletter.MalformedBody, discarded: onRequest, why: uncompared},
		{state: "completed", reason: deadletter.UnknownFingerprintScheme, discarded: onRequest, why: uncompared},
		{state: "terminated", reason: deadletter.Exhausted, attempts: "0", discarded: onRequest, why: uncompared},
		{state: "terminated while queued", reason: deadletter.Terminated, attempts: "0", discarded: onRequest},
		{state: "enqueued", reason: deadletter.OperationNameShared, discarded: onRequest, why: "belongs to SendTx"},
		{state: "enqueued", reason: deadletter.Failed, discarded: onRequest, why: "belongs to SendTx"},
		{state: "created later", reason: deadletter.Failed, discarded: onRequest, why: "a later request's"},
		{state: "absent", reason: deadletter.Terminated, discarded: onRequest, why: "no record was found"},
		{state: "absent", reason: deadletter.OlderThanWindow, discarded: onRequest, why: "no record was found"},
		{state: "absent", reason: deadletter.MalformedBody, discarded: onRequest, why: "no record was found"},
	} {
		t.Run(strings.TrimSpace(c.state+" "+c.reason+" "+c.origin), func(t *testing.T) {
			t.Parallel()
			onEachQueueType(t, func(t *testing.T, e *discardEnv) {
				origin := strings.Replace(e.origin, "refunds", cmp.Or(c.origin, "refunds"), 1)
				e.addDeadLetter("k", c.reason, origin, cmp.Or(c.attempts, "1"))
				e.seedState(c.state)
				got := never
				code, out, _ := e.run("discard k --yes " + e.flags)
				if code == exitOK {
					got = always
				} else if code, _, _ = e.run("discard k --yes" + e.force() + e.flags); code == exitOK {
					got = onRequest
				}
				basetest.WantEqual(t, "discarded", got, c.discarded)
				wantTexts(t, out, c.why)
				if got == never {
					basetest.WantEqual(t, "exit code", code, exitRejected)
					e.wantListed(1)
				} else {
					e.wantListed(0)
				}
			})
		})
	}
}

func TestDiscardChecksTheRecordOfADeadLetterThatNoWorkerWrote(t *testing.T) {
	onEachQueueType(t, func(t *testing.T, e *discardEnv) {
		e.produce(true, "1", queue.DefaultKeyAttribute, "k", queue.DefaultTenantAttribute, "acme")
		e.seedState("retryable")
		discard := "discard k --yes " + e.flags
		wantTexts(t, e.exec(discard+e.force(), exitRejected), "add --default-operation")
		discard += " --default-operation refund"
		wantTexts(t, e.exec(discard+e.force(), exitRejected), "has not ended")
		e.seedState("completed")
		wantTexts(t, e.exec(discard, exitRejected), "may be another request's")
		e.exec(discard+e.force(), exitOK)
		e.wantListed(0)
	})
}
