package costs_test

import (
	"context"
	"log/slog"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/queue"
)

// calls lists the paths of messages whose handler is a consumer.Call.
func calls() []path {
	paid := delivers(refundBody, 0, "")
	lookUp := func(r *rig) { r.withCall(reconcile.LookUp(time.Minute, undecided), nil) }
	sameKey := func(r *rig) { r.withCall(dedupe.SameKey(24*time.Hour), nil) }
	return []path{
		{"a `Call` under `SameKey`: claim, completion", sameKey, paid, cost{requests: 2, write: 2}},
		{"a `Call` under `LookUp`: claim, step, completion", lookUp, paid, cost{requests: 3, write: 3}},
		{
			"message older than the window, without a record: read",
			lookUp, delivers(refundBody, tooOld, deadletter.OlderThanWindow),
			cost{requests: 1, read: 1},
		},
		{
			"the same as a duplicate after completion: read",
			func(r *rig) { lookUp(r); paid(r) }, delivers(refundBody, tooOld, ""),
			cost{requests: 1, read: 1},
		},
		{
			"malformed message that has a key: read",
			lookUp, delivers("no JSON", 0, deadletter.MalformedBody),
			cost{requests: 1, read: 1},
		},
	}
}

const (
	refundBody = `{"amount":1}`
	tooOld     = 30 * 24 * time.Hour
)

// callLostLongAgo leaves a Call whose provider has not answered. It is time to ask about it.
func callLostLongAgo(r *rig) {
	r.withCall(reconcile.LookUp(time.Minute, undecided), context.DeadlineExceeded)
	r.deliver(refundBody, 0)
	time.Sleep(10 * time.Minute)
}

// withCall gives the rig a consumer of its standard queue, whose provider answers with failure, or pays if that is nil.
func (r *rig) withCall(recovery dedupe.Recovery, failure error) {
	r.t.Helper()
	quiet := slog.New(slog.DiscardHandler)
	source, err := sqs.New(r.queues, r.standard, sqs.Config{DeadLetterURL: r.makeQueue("dead", nil), Logger: quiet})
	r.need(err)
	r.t.Cleanup(func() { _ = source.Close(context.Background()) })
	refund := func(context.Context, string, struct{ Amount int }) (string, error) { return providerID, failure }
	r.source = source
	r.consumer, err = consumer.New(consumer.Config{
		Operation: "refund", Source: source, Store: r.store, Handler: consumer.Call(refund), Recovery: recovery,
		Logger: quiet,
	})
	r.need(err)
	r.ledger = r.consumer.Ledger()
	_, err = r.consumer.Handle(r.t.Context(), nil) // The first batch checks the set-up, which is no cost of a message.
	r.need(err)
}

// delivers is one message that is acked, or else dead-lettered for the reason.
func delivers(body string, age time.Duration, reason string) func(*rig) {
	return func(r *rig) {
		e := r.deliver(body, age)
		if acked := e.Disposition == queue.Acked; e.Reason != reason || acked != (reason == "") {
			r.t.Errorf("got %v for %q, %v, want the reason %q", e.Disposition, e.Reason, e.Err, reason)
		}
	}
}

// deliver sends a message, and lets the consumer handle it.
func (r *rig) deliver(body string, age time.Duration) consumer.Event {
	r.t.Helper()
	attribute := func(s string) types.MessageAttributeValue {
		return types.MessageAttributeValue{DataType: aws.String("String"), StringValue: &s}
	}
	_, err := r.queues.SendMessage(r.t.Context(), &awssqs.SendMessageInput{
		QueueUrl: &r.standard, MessageBody: &body,
		MessageAttributes: map[string]types.MessageAttributeValue{
			queue.DefaultKeyAttribute:       attribute("01JH0000000000000000000000"),
			queue.DefaultCreatedAtAttribute: attribute(time.Now().Add(-age).Format(time.RFC3339)),
		},
	})
	r.need(err)
	messages, err := r.source.Receive(r.t.Context(), 1)
	r.need(err)
	events, err := r.consumer.Handle(r.t.Context(), messages)
	r.need(err)
	return events[0]
}

func (r *rig) need(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}
