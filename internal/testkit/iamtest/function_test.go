package iamtest_test

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"reflect"
	"slices"
	"testing"
	"time"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/adapters/onlambda"
	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/iamtest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store/dynamo"
)

// A lambdaFunc simulates an instance of a Lambda function. Each method invokes it and returns the AWS calls that it
// made.
type lambdaFunc struct {
	*harness

	name, url string
	serve     func(context.Context, json.RawMessage) error
}

func (h *harness) newLambdaFunc(name string, table dynamo.Config) lambdaFunc {
	url := iamtest.CreateQueuesLikeTerraform(h.T, h.queues, name)
	source, err := sqs.New(h.queues, url, sqs.Config{})
	if err != nil {
		h.Fatal(err)
	}
	find := func(context.Context, reconcile.Query) (string, bool, error) { return "re_1", true, nil }
	return lambdaFunc{h, name, url, onlambda.SQS(consumer.Config{
		Operation: "refund", Source: source, Store: h.store(table), Handler: consumer.JSON(refund),
		Recovery: reconcile.Lookup(time.Minute, reconcile.Step("pay-back", find)),
		Logger:   slog.New(slog.DiscardHandler),
	})}
}

func (f lambdaFunc) invoke(event map[string]any) []awstest.Call {
	payload, err := json.Marshal(event)
	if err != nil {
		f.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(f.Context(), 30*time.Second)
	defer cancel()
	f.server.ResetCalls()
	_ = f.serve(ctx, payload) // An error is expected when a message needs to be redelivered.
	return f.server.Calls()
}

func (f lambdaFunc) reconcile() []awstest.Call {
	return f.invoke(map[string]any{"detail-type": "Scheduled Event", "source": "aws.events"})
}

func (f lambdaFunc) deliver(keys ...string) []awstest.Call {
	f.send(f.url, keys...)
	out, err := f.queues.ReceiveMessage(f.Context(), &awssqs.ReceiveMessageInput{
		QueueUrl: &f.url, MaxNumberOfMessages: 10, MessageAttributeNames: []string{"All"},
		MessageSystemAttributeNames: []types.MessageSystemAttributeName{"All"},
	})
	if err != nil {
		f.Fatal(err)
	}
	type record struct {
		types.Message

		EventSource, EventSourceARN string
	}
	var records []record
	for _, m := range out.Messages {
		records = append(records, record{m, "aws:sqs", "arn:aws:sqs:eu-west-1:000000000000:" + f.name})
	}
	return f.invoke(map[string]any{"Records": records})
}

// The Terraform module attaches the worker policy to Lambda functions, so that policy must also cover their scheduled
// reconciler runs.
func TestWorkerPolicyMatchesLambdaCalls(t *testing.T) {
	withHarness(t, func(h *harness) {
		// Lambda's event source mapping calls ReceiveMessage using the function's execution role.
		// https://docs.aws.amazon.com/lambda/latest/dg/services-sqs-configure.html
		calls := []awstest.Call{{Service: "sqs", Operation: "ReceiveMessage", Body: []byte(`{"QueueUrl":"refunds"}`)}}
		var f lambdaFunc
		for i, name := range []string{"refunds", "refunds.fifo"} {
			f = h.newLambdaFunc(name, dynamo.Config{ReadFirst: i == 1})
			calls = append(calls, f.deliver("plain-1", "plain-1", "", "large-"+name, "declined-"+name, "lost-"+name,
				"early-"+name)...)
			time.Sleep(time.Hour)
			calls = append(calls, f.deliver()...) // The redelivery triggers a provider lookup.
		}
		lists := func(c awstest.Call) bool { return c.Operation == "Query" || c.Operation == "Scan" }
		if slices.ContainsFunc(calls, lists) {
			h.Error("processing a batch called Query or Scan, which only a scheduled run should do")
		}
		h.wantPolicy(append(calls, f.reconcile()...), "worker")
	})
}

func (h *harness) wantPolicy(calls []awstest.Call, roles ...string) {
	h.Helper()
	allowed := iamtest.Policy{}
	for _, role := range roles {
		var p iamtest.Policy
		iamtest.ReadTerraformJSON(h.T, "policies/"+role+".json", &p)
		for on, actions := range p {
			allowed[on] = slices.Compact(slices.Sorted(slices.Values(append(allowed[on], actions...))))
		}
	}
	if needed, err := iamtest.RequiredPolicy(calls, resourceNames); err != nil || !reflect.DeepEqual(needed, allowed) {
		h.Errorf("the function needs %v (%v), but the policies of %v allow %v", needed, err, roles, allowed)
	}
}

func TestLambdaMakesExpectedAWSCallsPerInvocation(t *testing.T) {
	withHarness(t, func(h *harness) {
		f := h.newLambdaFunc("refunds", dynamo.Config{})
		want := func(what, want string, calls []awstest.Call) {
			counts := map[string]int{}
			for _, c := range calls {
				counts[c.Operation]++
			}
			got := ""
			for _, operation := range slices.Sorted(maps.Keys(counts)) {
				got += fmt.Sprint(counts[operation], " ", operation, ";")
			}
			if got != want {
				h.Errorf("%s: got %s, want %s", what, got, want)
			}
		}
		want("a cold start with a refund", "1 DeleteMessageBatch;1 DescribeTable;1 DescribeTimeToLive;"+
			"2 GetQueueAttributes;3 PutItem;", f.deliver("plain-1"))
		want("a refund", "1 DeleteMessageBatch;3 PutItem;", f.deliver("plain-2"))
		want("a duplicate", "1 DeleteMessageBatch;1 PutItem;", f.deliver("plain-2"))
		want("a scheduled run with a scan", "1 DescribeTable;1 GetItem;2 PutItem;32 Query;256 Scan;", f.reconcile())
		time.Sleep(5 * time.Minute)
		want("a scheduled run", "1 GetItem;2 PutItem;32 Query;", f.reconcile())
	})
}
