package main

import (
	"bytes"
	"context"
	"strconv"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
)

func withAttributes(values map[string]types.MessageAttributeValue) func(*sqs.SendMessageInput) {
	return func(in *sqs.SendMessageInput) { in.MessageAttributes = values }
}

func stringMessageAttribute(v string) types.MessageAttributeValue {
	return types.MessageAttributeValue{DataType: aws.String("String"), StringValue: &v}
}

// checkOnlyRequestedAttributes verifies that attributes are returned only on request, and that "All" returns all of
// them.
func checkOnlyRequestedAttributes(ctx context.Context, w *awsEnv) error {
	q, err := w.newQueue(ctx)
	if err != nil {
		return err
	}
	attrs := map[string]types.MessageAttributeValue{
		"Idempotency-Key": stringMessageAttribute("k"), "Tenant": stringMessageAttribute("t"),
	}
	if _, err := q.send(ctx, "x", withAttributes(attrs)); err != nil {
		return err
	}
	out, err := w.sqs.ReceiveMessage(ctx, &sqs.ReceiveMessageInput{
		QueueUrl: &q.url, VisibilityTimeout: 30, WaitTimeSeconds: pollTime,
	})
	if err != nil {
		return err
	}
	if len(out.Messages) != 1 {
		return factDisprovedf("no message arrived within %d s", pollTime)
	}
	if m := out.Messages[0]; len(m.MessageAttributes)+len(m.Attributes) > 0 {
		return factDisprovedf("received unrequested attributes %v and %v", m.MessageAttributes, m.Attributes)
	}
	if err := q.changeVisibility(ctx, out.Messages[0], 0); err != nil {
		return err
	}
	m, err := q.receiveOne(ctx, 30)
	if err != nil {
		return err
	}
	if len(m.MessageAttributes) != 2 || m.Attributes["SentTimestamp"] == "" ||
		m.Attributes["ApproximateReceiveCount"] == "" {
		return factDisprovedf("requesting all attributes returned %v and %v", m.MessageAttributes, m.Attributes)
	}
	return nil
}

// checkMessageRoundTrip verifies that the body and attributes arrive unchanged, including data types and custom labels.
func checkMessageRoundTrip(ctx context.Context, w *awsEnv) error {
	q, err := w.newQueue(ctx)
	if err != nil {
		return err
	}
	body := " é 日本 😀\t\r\n \"'<&>\\u0000 "
	sent := map[string]types.MessageAttributeValue{
		"Idempotency-Key": stringMessageAttribute("é 😀\t"),
		"a.b-c_D":         {DataType: aws.String("String.label"), StringValue: aws.String(" ")},
		"n":               {DataType: aws.String("Number"), StringValue: aws.String("4200")},
		"b":               {DataType: aws.String("Binary.gz"), BinaryValue: []byte{0, 1, 255}},
	}
	if _, err := q.send(ctx, body, withAttributes(sent)); err != nil {
		return err
	}
	m, err := q.receiveOne(ctx, 30)
	if err != nil {
		return err
	}
	if got := aws.ToString(m.Body); got != body {
		return factDisprovedf("the body %q arrived as %q", body, got)
	}
	if len(m.MessageAttributes) != len(sent) {
		return factDisprovedf("%d of %d attributes arrived", len(m.MessageAttributes), len(sent))
	}
	for name, want := range sent {
		got := m.MessageAttributes[name]
		if aws.ToString(got.DataType) != aws.ToString(want.DataType) ||
			aws.ToString(got.StringValue) != aws.ToString(want.StringValue) ||
			!bytes.Equal(got.BinaryValue, want.BinaryValue) {
			return factDisprovedf("the attribute %s arrived as %s %q %v",
				name, aws.ToString(got.DataType), aws.ToString(got.StringValue), got.BinaryValue)
		}
	}
	return nil
}

// checkRedeliveryKeepsID verifies that a redelivered message has the same ID and SentTimestamp, an incremented receive
// count, and a new receipt handle.
func checkRedeliveryKeepsID(ctx context.Context, w *awsEnv) error {
	q, err := w.newQueue(ctx)
	if err != nil {
		return err
	}
	id, err := q.send(ctx, "x")
	if err != nil {
		return err
	}
	var sent int64
	handles := map[string]bool{}
	for receive := 1; receive <= 3; receive++ {
		m, err := q.receiveOne(ctx, 30)
		if err != nil {
			return err
		}
		at, err := sentAt(m)
		if err != nil {
			return err
		}
		if receive == 1 {
			sent = at
		}
		handles[aws.ToString(m.ReceiptHandle)] = true
		if aws.ToString(m.MessageId) != id || at != sent ||
			receiveCount(m) != strconv.Itoa(receive) || len(handles) != receive {
			return factDisprovedf(
				"at receive %d: id %s (sent as %s), SentTimestamp %d (first %d), count %s, %d distinct handles",
				receive, aws.ToString(m.MessageId), id, at, sent, receiveCount(m), len(handles))
		}
		if err := q.changeVisibility(ctx, m, 0); err != nil {
			return err
		}
		if err := sleepContext(ctx, time.Second); err != nil { // Ensure that a per-delivery timestamp would differ.
			return err
		}
	}
	if off := time.Since(time.UnixMilli(sent)); off > time.Minute || off < -time.Minute {
		return factDisprovedf("SentTimestamp %d, read as Unix milliseconds, differs from the local clock by %v",
			sent, off)
	}
	return nil
}

const trace = "Root=1-5759e988-bd862e3fe1be46a994272793;Parent=53995c3f42cd8ad8;Sampled=1"

// checkTraceHeader verifies that AWSTraceHeader is sent and received as a system attribute, and does not count toward
// the message size.
func checkTraceHeader(ctx context.Context, w *awsEnv) error {
	q, err := w.newQueue(ctx, "MaximumMessageSize", "1024")
	if err != nil {
		return err
	}
	_, err = q.send(ctx, string(bytes.Repeat([]byte("x"), 1024)), func(in *sqs.SendMessageInput) {
		in.MessageSystemAttributes = map[string]types.MessageSystemAttributeValue{
			string(types.MessageSystemAttributeNameForSendsAWSTraceHeader): {
				DataType: aws.String("String"), StringValue: aws.String(trace),
			},
		}
	})
	if errorCode(err) == "InvalidParameterValue" {
		return factDisprovedf("a maximum-size message with a trace header was rejected: %v", err)
	} else if err != nil {
		return err
	}
	m, err := q.receiveOne(ctx, 30)
	if err == nil && systemAttributeOf(m, types.MessageSystemAttributeNameAWSTraceHeader) != trace {
		return factDisprovedf("the header arrived as %q",
			systemAttributeOf(m, types.MessageSystemAttributeNameAWSTraceHeader))
	}
	return err
}

// checkGroupOnStandardQueue verifies that a standard queue accepts and returns a group ID, but does not block the
// group's other messages.
func checkGroupOnStandardQueue(ctx context.Context, w *awsEnv) error {
	q, err := w.newQueue(ctx)
	if err != nil {
		return err
	}
	for i := range 2 {
		if _, err := q.send(ctx, strconv.Itoa(i), withMessageGroup("g")); err != nil {
			return err
		}
	}
	ms, err := q.receiveSeveral(ctx, 2, 30)
	if err != nil {
		return err
	}
	for _, m := range ms {
		if got := systemAttributeOf(m, types.MessageSystemAttributeNameMessageGroupId); got != "g" {
			return factDisprovedf("the group id arrived as %q", got)
		}
	}
	return nil
}

// checkLongPollWaits verifies that a long poll on an empty queue blocks for its wait time and returns no messages.
func checkLongPollWaits(ctx context.Context, w *awsEnv) error {
	q, err := w.newQueue(ctx)
	if err != nil {
		return err
	}
	start := time.Now()
	if err := q.wantNoMessage(ctx, "on an empty queue", 3); err != nil {
		return err
	}
	if took := time.Since(start); took < 2500*time.Millisecond || took > 15*time.Second {
		return factDisprovedf("a poll of 3 s returned after %v", took)
	}
	return nil
}

// checkLongPollWakesOnSend verifies that a pending long poll returns when a message is sent.
func checkLongPollWakesOnSend(ctx context.Context, w *awsEnv) error {
	q, err := w.newQueue(ctx)
	if err != nil {
		return err
	}
	sent := make(chan error, 1)
	go func() {
		err := sleepContext(ctx, 2*time.Second)
		if err == nil {
			_, err = q.send(ctx, "x")
		}
		sent <- err
	}()
	start := time.Now()
	_, err = q.receiveOne(ctx, 30)
	if err := <-sent; err != nil {
		return err
	}
	if err != nil {
		return err
	}
	if took := time.Since(start); took > 15*time.Second {
		return factDisprovedf("the poll returned after %v, but the message was sent after 2 s", took)
	}
	return nil
}

// checkPollLimits verifies that a poll is limited to a 20-second wait and 10 messages.
func checkPollLimits(ctx context.Context, w *awsEnv) error {
	q, err := w.newQueue(ctx)
	if err != nil {
		return err
	}
	_, err = q.poll(ctx, 1, 30, pollTime+1)
	if err := wantErrorCode("a poll of 21 s", err, "InvalidParameterValue"); err != nil {
		return err
	}
	_, err = q.poll(ctx, 11, 30, 0)
	return wantErrorCode("a poll for 11 messages", err, "InvalidParameterValue", "ReadCountOutOfRange")
}

// checkMissingQueue verifies that a call on a nonexistent queue fails with QueueDoesNotExist or NonExistentQueue.
func checkMissingQueue(ctx context.Context, w *awsEnv) error {
	q, err := w.newQueue(ctx)
	if err != nil {
		return err
	}
	gone := &scratchQueue{w: w, url: q.url + "-gone"}
	_, err = gone.poll(ctx, 1, 30, 0)
	return wantErrorCode("a poll of a queue that does not exist", err, "QueueDoesNotExist", "NonExistentQueue")
}
