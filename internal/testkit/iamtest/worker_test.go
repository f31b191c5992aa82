package iamtest_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	sqstypes "github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/testkit/iamtest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

// send sends one message per key. An empty string produces a message with no key attribute.
func (h *harness) send(url string, keys ...string) {
	h.Helper()
	for i, key := range keys {
		in := &awssqs.SendMessageInput{QueueUrl: &url, MessageBody: aws.String("1")}
		if key != "" {
			in.MessageAttributes = map[string]sqstypes.MessageAttributeValue{
				queue.DefaultKeyAttribute: {DataType: aws.String("String"), StringValue: &key},
			}
		}
		if strings.HasPrefix(key, "malformed") {
			in.MessageBody = aws.String(`"not a number"`)
		}
		if strings.HasSuffix(url, ".fifo") {
			in.MessageGroupId = aws.String(fmt.Sprint("group-", i))
			in.MessageDeduplicationId = aws.String(fmt.Sprint(time.Now().UnixNano(), "-", i))
		}
		if _, err := h.queues.SendMessage(h.Context(), in); err != nil {
			h.Fatal(err)
		}
	}
}

// runWorker runs a worker for an hour of fake time. It also verifies that the table and queue, which are configured as
// in the Terraform module, pass the worker's startup check.
func (h *harness) runWorker(
	url string, store store.Store, cfg consumer.Config,
	handle func(context.Context, *dedupe.Operation, int) (string, error),
) {
	h.Helper()
	source, err := sqs.New(h.queues, url, sqs.Config{})
	if err != nil {
		h.Fatal(err)
	}
	dedupetest.SlowDownReconciler(&cfg.Dedupe)
	c, err := workertest.NewConsumer("refund", source, store, consumer.JSON(handle), cfg)
	if err != nil {
		h.Fatal(err)
	}
	if err := c.Check(h.Context()); err != nil {
		h.Errorf("startup check failed: %v", err)
	}
	ctx, cancel := context.WithTimeout(h.Context(), time.Hour)
	defer cancel()
	if err := c.Run(ctx); err != nil {
		h.Error(err)
	}
}

// refund is a handler whose behavior is selected by the key's prefix: "early", "slow", "large", "declined" or "lost".
func refund(ctx context.Context, op *dedupe.Operation, _ int) (string, error) {
	kind, _, _ := strings.Cut(op.Key().ID, "-")
	if kind == "early" {
		return "", dedupe.NotCommitted(errors.New("the provider is down"))
	}
	_, err := dedupe.Step(ctx, op, "pay-back", func(context.Context, string) (string, error) { return pay(kind) })
	if kind == "large" {
		return randomText(50_000), err
	}
	return "re_1", err
}

func pay(kind string) (string, error) {
	switch kind {
	case "slow":
		time.Sleep(5 * time.Minute)
	case "declined":
		return "", dedupe.Permanent(errors.New("the account is closed"))
	case "lost":
		return "", errors.New("connection reset")
	}
	return "re_1", nil
}

// randomText returns n bytes of pseudorandom text that compresses poorly.
func randomText(n int) string {
	b, x := make([]byte, n), uint32(1)
	for i := range b {
		x = x*1664525 + 1013904223
		b[i] = 'a' + byte(x>>24)%26
	}
	return string(b)
}

// writeAppItem is a handler that writes an application item in the transaction that completes the operation. The item
// has a fixed ID and must not exist yet, so only the first operation's transaction succeeds.
func writeAppItem(_ context.Context, op *dedupe.Operation, _ int) (string, error) {
	op.OnRejected(dedupe.Permanent)
	return "booked", dynamo.Tx(op, types.TransactWriteItem{Put: &types.Put{
		TableName:           aws.String(appTable),
		Item:                map[string]types.AttributeValue{"id": &types.AttributeValueMemberS{Value: "entry"}},
		ConditionExpression: aws.String("attribute_not_exists(id)"),
	}})
}

func TestWorkerPolicyMatchesRecordedCalls(t *testing.T) {
	basetest.SkipIfShort(t)
	withHarness(t, func(h *harness) {
		_, err := h.tables.CreateTable(h.Context(), &dynamodb.CreateTableInput{
			TableName: aws.String(appTable), BillingMode: types.BillingModePayPerRequest,
			AttributeDefinitions: []types.AttributeDefinition{
				{AttributeName: aws.String("id"), AttributeType: types.ScalarAttributeTypeS},
			},
			KeySchema: []types.KeySchemaElement{
				{AttributeName: aws.String("id"), KeyType: types.KeyTypeHash},
			},
		})
		if err != nil {
			h.Fatal(err)
		}
		standard := iamtest.CreateQueuesLikeTerraform(h.T, h.queues, "refunds")
		fifo := iamtest.CreateQueuesLikeTerraform(h.T, h.queues, "refunds.fifo")
		var calls []awstest.Call
		record := func(
			url string, cfg dynamo.Config, c consumer.Config,
			handle func(context.Context, *dedupe.Operation, int) (string, error), keys ...string,
		) {
			h.send(url, keys...)
			h.server.ResetCalls()
			h.runWorker(url, h.store(cfg), c, handle)
			calls = append(calls, h.server.Calls()...)
		}
		withSteps := consumer.Config{
			Recovery: dedupetest.RecoveryWithoutLookups(), UnknownTimeout: time.Minute,
		}
		// Simulate network latency, so that calls overlap and SQS calls are batched.
		h.server.Inject(awstest.Delay("", 5*time.Millisecond, 0))
		for i, url := range []string{standard, fifo, standard, standard, standard} {
			var keys []string
			for _, kind := range []string{"plain", "slow", "large", "declined", "lost", "early", "a", "b", "c", "d"} {
				keys = append(keys, fmt.Sprint(kind, "-", i))
			}
			for n := range 40 { // Send enough keys that many duplicates are processed concurrently.
				keys = append(keys, fmt.Sprint("plain-", i, "-", n))
			}
			keys = append(append(keys, ""), keys...)
			record(url, dynamo.Config{ReadFirst: i == 3}, withSteps, refund, keys...)
		}
		record(standard, dynamo.Config{}, consumer.Config{
			Recovery: dedupe.AtLeastOnce(), Dedupe: dedupe.Config{Transactional: true},
		}, writeAppItem, "first", "second", "first")
		// A worker reads the record before rejecting a message as too old.
		ancient := consumer.CreatedAtFunc(func(context.Context, *queue.Message) (time.Time, error) {
			return time.Unix(1, 0), nil
		})
		old := consumer.Config{Recovery: dedupetest.RecoveryWithoutLookups()}
		old.CreatedAt = ancient
		record(standard, dynamo.Config{}, old, refund, "plain-0", "too-old")
		iamtest.WantExactPolicy(h.T, "worker", calls, resourceNames, *rewrite)
	})
}

// A job worker attempts a Query and a Scan at startup, but continues if they are denied.
func TestJobPolicyMatchesRecordedCalls(t *testing.T) {
	withHarness(t, func(h *harness) {
		url := iamtest.CreateQueuesLikeTerraform(h.T, h.queues, "refunds")
		h.send(url, "plain-1", "plain-1", "slow-1", "declined-1", "lost-1", "", "malformed-1")
		h.server.ResetCalls()
		h.server.Inject(awstest.FailBefore("Query", http.StatusBadRequest, "AccessDeniedException"))
		h.server.Inject(awstest.FailBefore("Scan", http.StatusBadRequest, "AccessDeniedException"))
		source, err := sqs.New(h.queues, url, sqs.Config{})
		if err != nil {
			h.Fatal(err)
		}
		job := consumer.Job(func(ctx context.Context, _ int) error {
			kind, _, _ := strings.Cut(consumer.KeyFromContext(ctx).ID, "-")
			_, err := pay(kind)
			return err
		})
		c, err := workertest.NewConsumer("refund", source, h.store(dynamo.Config{}), job,
			consumer.Config{Recovery: dedupe.AtLeastOnce(), MaxAttempts: 2})
		if err != nil {
			h.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(h.Context(), 10*time.Minute)
		defer cancel()
		if err := c.Run(ctx); err != nil {
			h.Fatal(err)
		}
		all := h.server.Calls()
		allowed := slices.DeleteFunc(slices.Clone(all), func(c awstest.Call) bool {
			return c.Operation == "Query" || c.Operation == "Scan"
		})
		if denied := len(all) - len(allowed); denied > 2 {
			h.Errorf("got %d denied calls, want at most the 2 made at startup", denied)
		}
		left, dead := len(h.server.Messages("refunds")), len(h.server.Messages("refunds-dlq"))
		if left != 0 || dead != 4 {
			h.Errorf("got %d messages and %d dead letters, want 0 and 4", left, dead)
		}
		iamtest.WantExactPolicy(h.T, "job", allowed, resourceNames, *rewrite)
	})
}

func TestReconcilerPolicyMatchesRecordedCalls(t *testing.T) {
	withHarness(t, func(h *harness) {
		url := iamtest.CreateQueuesLikeTerraform(h.T, h.queues, "refunds")
		h.send(url, "lost-1", "lost-2", "large-1", "plain-1")
		shared := dedupe.Config{ReconcileGroup: "refunds"}
		dedupetest.SlowDownReconciler(&shared)
		h.runWorker(url, h.store(dynamo.Config{}), consumer.Config{
			Recovery: dedupetest.RecoveryWithoutLookups(), UnknownTimeout: time.Minute,
			Dedupe: shared,
		}, refund)
		h.server.ResetCalls()
		store := h.store(dynamo.Config{})
		if err := store.Check(h.Context()); err != nil {
			h.Error(err)
		}
		client, err := dedupe.NewClient(store, shared)
		if err != nil {
			h.Fatal(err)
		}
		find := func(_ context.Context, q reconcile.Query) (string, bool, error) {
			return "re_1", q.OperationKey.ID == "lost-1", nil
		}
		by := reconcile.Lookup(time.Minute, reconcile.Step("pay-back", find))
		reconciler, err := reconcile.New(client, "refund", by, reconcile.Config{})
		if err != nil {
			h.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(h.Context(), 3*time.Hour)
		defer cancel()
		if err := reconciler.Run(ctx); err != nil {
			h.Error(err)
		}
		iamtest.WantExactPolicy(h.T, "reconciler", h.server.Calls(), resourceNames, *rewrite)
	})
}

func (h *harness) unstartedWorker() *consumer.Consumer {
	h.Helper()
	source, err := sqs.New(h.queues, iamtest.CreateQueuesLikeTerraform(h.T, h.queues, "refunds"), sqs.Config{})
	if err != nil {
		h.Fatal(err)
	}
	c, err := workertest.NewConsumer("refund", source, h.store(dynamo.Config{}), consumer.JSON(refund),
		consumer.Config{Recovery: dedupe.AtLeastOnce()})
	if err != nil {
		h.Fatal(err)
	}
	return c
}

func TestWorkerWithoutPermissionToListDoesNotStart(t *testing.T) {
	withHarness(t, func(h *harness) {
		c := h.unstartedWorker()
		for _, action := range []string{"Query", "Scan"} {
			allow := h.server.Inject(awstest.FailBefore(action, http.StatusBadRequest, "AccessDeniedException"))
			err := c.Check(h.Context())
			if !errors.Is(err, dedupe.ErrMisconfigured) || !strings.Contains(fmt.Sprint(err), action+" on the") {
				h.Errorf("got %v, want a configuration error that names %s", err, action)
			}
			allow()
		}
	})
}

// Processing a payment requires neither the index nor a scan, so their temporary failure must not block startup. AWS
// can take hours to backfill a new index.
func TestTransientListErrorDoesNotBlockStartup(t *testing.T) {
	withHarness(t, func(h *harness) {
		c := h.unstartedWorker()
		backfilling := awstest.FailBefore("Query", http.StatusBadRequest, "ValidationException").
			WithErrorFields(map[string]any{"message": "Cannot read from backfilling global secondary index: attention"})
		for name, fault := range map[string]awstest.Fault{
			"a throttled index": awstest.Throttle("Query"), "a throttled scan": awstest.Throttle("Scan"),
			"a backfilling index": backfilling, "an index that is not visible yet": noSuchIndex(),
		} {
			end := h.server.Inject(fault)
			if err := c.Check(h.Context()); err != nil {
				h.Errorf("%s: got %v, want the startup check to pass", name, err)
			}
			end()
		}
		h.server.Inject(backfilling)
		h.server.Inject(awstest.FailBefore("Scan", http.StatusBadRequest, "AccessDeniedException"))
		if err := c.Check(h.Context()); !errors.Is(err, dedupe.ErrMisconfigured) {
			h.Errorf("a new index and no permission to scan: got %v, want a configuration error", err)
		}
	})
}

func noSuchIndex() awstest.Fault {
	return awstest.FailBefore("Query", http.StatusBadRequest, "ValidationException").
		WithErrorFields(map[string]any{"message": "The table does not have the specified index: attention"})
}

// If DescribeTable is denied, a query is the only way to check that the index exists.
func TestMissingIndexBlocksStartupWhenDescribeTableIsDenied(t *testing.T) {
	withHarness(t, func(h *harness) {
		c := h.unstartedWorker()
		h.server.Inject(noSuchIndex())
		h.server.Inject(awstest.FailBefore("DescribeTable", http.StatusBadRequest, "AccessDeniedException"))
		err := c.Check(h.Context())
		if !errors.Is(err, dedupe.ErrMisconfigured) || !strings.Contains(fmt.Sprint(err), "try again in a minute") {
			h.Errorf("got %v, want a configuration error that mentions a new index", err)
		}
	})
}
