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

// refund pays back what a message asks for, once for each key.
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
	// An operator decides about an interrupted refund. If your provider accepts keys, use dedupe.SameKey.
	return dedupe.Do(ctx, l.dedupe, key, body, dedupe.AtMostOnce(), pay,
		dedupe.CreatedAt(created), dedupe.MessageID(aws.ToString(m.MessageId)))
}

// payOnce pays, and keeps the idempotency key, the downstream key and the refund's id in your own table.
//
// dedupe.Step records the provider's call, so that a later attempt gets its id and does not pay again. It also watches
// the HTTP requests made with stepCtx, to stop a hidden retry. All other calls use ctx.
func (l *loop) payOnce(ctx context.Context, op *dedupe.Operation, r refund) (string, error) {
	old, err := l.refunds.refundID(ctx, op.Key().ID)
	if err != nil {
		return "", dedupe.NotCommitted(err)
	}
	id, err := dedupe.Step(ctx, op, "refund", func(stepCtx context.Context, key string) (string, error) {
		if old != "" { // It is a duplicate whose record has expired.
			return old, nil
		}
		// Only the provider's request may use the step's context, because Step counts those requests.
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
		return "", dedupe.NotCommitted(err) // The next attempt gets the id without paying, and writes again.
	}
	return id, nil
}

// createdAt is the earlier of the producer's time and the queue's. A redrive resets the queue's time.
func createdAt(m types.Message) (time.Time, error) {
	sent := timeAttribute(m, "SentTimestamp")
	attribute, ok := m.MessageAttributes[createdAttribute]
	if !ok {
		return sent, nil
	}
	created, err := time.Parse(time.RFC3339, aws.ToString(attribute.StringValue))
	if created.After(sent) {
		created = sent
	}
	return created, err
}

// timeAttribute reads a system attribute. A missing one reads as 1970, so the message is dead-lettered.
func timeAttribute(m types.Message, name string) time.Time {
	millis, _ := strconv.ParseInt(m.Attributes[name], 10, 64)
	return time.UnixMilli(millis).UTC()
}
