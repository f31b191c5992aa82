package main

import (
	"context"
	"encoding/json"
	"errors"
	"strconv"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/dedupe"
)

// Package consumer reads the same attributes, so you can move to it later.
const (
	keyAttribute     = "Idempotency-Key"
	createdAttribute = "Operation-Created-At"
)

type refund struct {
	Charge string `json:"charge"`
	Cents  int64  `json:"cents"`
}

// refund pays the refund that m requests, once per idempotency key.
func (l *loop) refund(ctx context.Context, m types.Message) (dedupe.Reply[string], error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	rejected := dedupe.Reply[string]{Action: dedupe.ActionDeadLetter}
	created, err := createdAt(m)
	if err != nil {
		return rejected, err
	}
	body := []byte(aws.ToString(m.Body))
	var r refund
	if json.Unmarshal(body, &r) != nil {
		return rejected, errors.New("the body is not a refund") // The decoder's error could quote the body in the log.
	}
	key := dedupe.Key{Operation: "refund", ID: aws.ToString(m.MessageAttributes[keyAttribute].StringValue)}
	pay := func(ctx context.Context, op *dedupe.Operation) (string, error) { return l.payOnce(ctx, op, r) }
	// With AtMostOnce, an operator must resolve an interrupted refund. If your provider honors idempotency keys, use
	// dedupe.SameKey instead.
	return dedupe.Do(ctx, l.dedupe, key, body, dedupe.AtMostOnce(), pay,
		dedupe.CreatedAt(created), dedupe.MessageID(aws.ToString(m.MessageId)))
}

// payOnce pays the refund and saves the idempotency key, downstream key and refund ID in your own table.
//
// dedupe.Step records the call to the provider, so a later attempt gets the stored refund ID instead of paying again.
// It also monitors the HTTP requests made with stepCtx in order to block hidden retries. All other calls use ctx.
func (l *loop) payOnce(ctx context.Context, op *dedupe.Operation, r refund) (string, error) {
	existingID, err := l.refunds.refundID(ctx, op.Key().ID)
	if err != nil {
		return "", dedupe.NotCommitted(err)
	}
	id, err := dedupe.Step(ctx, op, "refund", func(stepCtx context.Context, key string) (string, error) {
		if existingID != "" { // The refund was already paid, but its record has expired.
			return existingID, nil
		}
		// Use ctx here. Step counts the requests made with stepCtx, so only the call to the provider may use it.
		if err := l.refunds.saveDownstreamKey(ctx, op.Key().ID, key); err != nil {
			return "", dedupe.NotCommitted(err)
		}
		return l.pay(stepCtx, key, r)
	})
	if err != nil {
		return "", err
	}
	// This write needs no step, because it is safe to repeat.
	if err := l.refunds.saveRefundID(ctx, op.Key().ID, id); err != nil {
		return "", dedupe.NotCommitted(err) // The next attempt skips the payment and retries this write.
	}
	return id, nil
}

// createdAt returns the producer's creation time, or else the SQS send time. The send time alone is not enough, because
// a redrive resets it.
func createdAt(m types.Message) (time.Time, error) {
	attribute, ok := m.MessageAttributes[createdAttribute]
	if !ok {
		return timeAttribute(m, "SentTimestamp"), nil
	}
	return time.Parse(time.RFC3339, aws.ToString(attribute.StringValue))
}

// timeAttribute parses a timestamp from a system attribute. A missing attribute yields the Unix epoch, which causes the
// message to be dead-lettered as too old.
func timeAttribute(m types.Message, name string) time.Time {
	millis, _ := strconv.ParseInt(m.Attributes[name], 10, 64)
	return time.UnixMilli(millis).UTC()
}
